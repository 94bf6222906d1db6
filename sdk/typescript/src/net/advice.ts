import { BrokerError } from "../errors.js";

const TEXT_ADVICE = /declare it first: DECLARE (.*)$/s;

/** Replaces the broker's advice in text protocol syntax with the equivalent call. */
export function withSdkAdvice(error: BrokerError): BrokerError {
  const { message, number, code, retry } = error;
  const text = message.replace(TEXT_ADVICE, (_, target: string) => adviceFor(code, target));
  return text === message ? error : new BrokerError(text, number, code, retry);
}

function adviceFor(code: string, target: string): string {
  if (code === "no-such-subscriber") return 'call declare("topic:NAME", { subscriber }) first';
  const call = `call declare(${JSON.stringify(target)}) first`;
  if (code === "no-such-exchange") return call;
  if (code === "no-such-queue" && target.endsWith("/dead")) {
    return "the broker creates a dead-letter queue when it stores the first dead letter";
  }
  return `${call}, or connect with { declare: true } to create it when you publish or consume`;
}
