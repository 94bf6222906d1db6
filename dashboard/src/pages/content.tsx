/** The properties, headers and body of a message. All of them are rendered as plain text. */
import type { JSX } from "preact";
import { useMemo } from "preact/hooks";
import type { Message } from "../types.ts";
import { valueText, writeValue } from "../headers.ts";
import { hexadecimal, ownHeaders, pretty, sizeOf, unpacked } from "../message.ts";
import { isMessagePack } from "../msgpack.ts";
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

interface ContentProps {
  of: Message;
  /** True if `of` has only the start of the body. */
  isCut: boolean;
}

export function Content({ of, isCut }: ContentProps): JSX.Element {
  // The broker keeps these two AMQP properties as headers.
  const { "amqp-message-id": id, "amqp-type": type, ...others } = ownHeaders(of);
  const headers = Object.entries(others);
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
      <Body of={of} isCut={isCut} />
    </>
  );
}

function Body({ of, isCut }: ContentProps): JSX.Element {
  const { note, text, isLimited } =
    useMemo(() => format(of, isCut), [of.payload, of.payload_base64, of.content_type, isCut]);
  return (
    <>
      {note && <p class="hint">{note}</p>}
      <pre class="body" tabIndex={0}>{text || "(empty)"}</pre>
      {isLimited
        ? <p class="hint">The body is too large or too deeply nested to be shown in full.</p>
        : isCut && <p class="hint">Only the first {bytes(sizeOf(of))} of the body is shown.</p>}
    </>
  );
}

function format(of: Message, isCut: boolean): { note: string; text: string; isLimited?: boolean } {
  const decoded = unpacked(of, isCut);
  if (decoded) return { note: "Decoded from MessagePack:", ...decoded };
  const size = sizeOf(of);
  const invalid =
    isMessagePack(of.content_type) && size > 0 ? "The body is not valid MessagePack. " : "";
  if (!of.payload_base64) return { note: invalid, text: pretty(of.payload ?? "") };
  const note = `${invalid}Binary body (${bytes(size)}), shown in hexadecimal:`;
  return { note, text: hexadecimal(atob(of.payload_base64)) };
}
