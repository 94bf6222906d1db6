/** The properties, headers and body of a message. All of them are rendered as plain text. */
import type { JSX } from "preact";
import type { Message } from "../types.ts";
import { valueText, writeValue } from "../headers.ts";
import { hexadecimal, ownHeaders, pretty } from "../message.ts";
import { bytes } from "../format.ts";

/** A list of labels and values. Empty values are omitted. */
export function Pairs({ of }: { of: Record<string, string | null | undefined> }): JSX.Element {
  return (
    <dl class="pairs">
      {Object.entries(of).map(([name, value]) => value && (
        <div key={name}><dt>{name}</dt><dd>{value}</dd></div>
      ))}
    </dl>
  );
}

export function Content({ of }: { of: Message }): JSX.Element {
  // The broker keeps these two AMQP properties as headers.
  const { "amqp-message-id": id, "amqp-type": type, ...others } = ownHeaders(of);
  const headers = Object.entries(others);
  const binary = of.payload_base64 ? atob(of.payload_base64) : null;
  return (
    <>
      <Pairs of={{
        "Content type": of.content_type,
        "Content encoding": of.content_encoding,
        "Correlation ID": of.correlation_id,
        "Ordering key": of.ordering_key,
        "Deduplication key": of.dedup_key,
        "Reply to": of.reply_to,
        "App ID": of.app_id,
        "AMQP message ID": valueText(id ?? ""),
        "AMQP type": valueText(type ?? ""),
      }} />
      {headers.length > 0 && (
        <dl class="pairs headers" aria-label="Headers">
          {headers.map(([name, value]) => (
            <div key={name}>
              <dt><code>{name}</code></dt>
              <dd>{value === null ? "(present)" : writeValue(value)}</dd>
            </div>
          ))}
        </dl>
      )}
      {binary !== null && (
        <p class="hint">Binary body ({bytes(binary.length)}), shown in hexadecimal:</p>
      )}
      <pre class="body" tabIndex={0}>
        {binary === null ? pretty(of.payload ?? "") || "(empty)" : hexadecimal(binary)}
      </pre>
    </>
  );
}
