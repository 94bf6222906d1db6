"""Writes sdk/webhook-vectors.json, which every SDK's tests read.

The signatures come from the reference implementation, so run `pip install standardwebhooks` first.
A vector expects `ok`, or an error about the `secret`, a `header`, the `signature` or `timestamp`.
"""

import base64
import importlib
import json
from datetime import datetime, timezone
from pathlib import Path

NOW = 1_700_000_000
BODY = '{"id":17,"city":"Zürich"}'.encode()
CURRENT, PREVIOUS, OTHER, SHORT = (
    "whsec_" + base64.b64encode(bytes(range(first, first + length))).decode()
    for first, length in ((224, 32), (0, 24), (64, 64), (0, 23))
)
Vector = dict[str, object]


def sign(secret: str = CURRENT, body: bytes = BODY, at: int = NOW, id: str = "msg_1") -> str:
    signer = importlib.import_module("standardwebhooks").Webhook(secret)
    return str(signer.sign(id, datetime.fromtimestamp(at, timezone.utc), body))


def vector(
    name: str,
    expect: str,
    *,
    secrets: tuple[str, ...] = (CURRENT,),
    body: bytes = BODY,
    **changed: str | None,
) -> Vector:
    fields = {"id": "msg_1", "timestamp": str(NOW), "signature": sign()} | changed
    return {
        "name": name,
        "expect": expect,
        "secrets": secrets,
        "now": NOW,
        "headers": {f"webhook-{key}": value for key, value in fields.items() if value is not None},
        "body_base64": base64.b64encode(body).decode(),
    }


def signed_at(name: str, expect: str, offset: int) -> Vector:
    return vector(name, expect, timestamp=str(NOW + offset), signature=sign(at=NOW + offset))


def main() -> None:
    cased = {"Webhook-Id": "msg_1", "WEBHOOK-TIMESTAMP": str(NOW), "Webhook-Signature": sign()}
    vectors = [
        vector("a JSON body", "ok"),
        vector("an empty body", "ok", body=b"", signature=sign(body=b"")),
        vector("a binary body", "ok", body=b"\0\xff\r\n", signature=sign(body=b"\0\xff\r\n")),
        vector("header names in another case", "ok") | {"headers": cased},
        vector("the second signature", "ok", signature=f"{sign(PREVIOUS)} {sign()}"),
        vector("unknown signatures first", "ok", signature=f"v1a,AAAA junk v1,! {sign()}"),
        vector("the second secret", "ok", secrets=(OTHER, PREVIOUS), signature=sign(PREVIOUS)),
        vector("a secret of 64 bytes", "ok", secrets=(OTHER,), signature=sign(OTHER)),
        vector("a secret without prefix and padding", "ok", secrets=(CURRENT[6:].rstrip("="),)),
        vector("a secret with a line break", "ok", secrets=(CURRENT + "\n",)),
        signed_at("the oldest timestamp", "ok", -300),
        signed_at("the newest timestamp", "ok", 300),
        signed_at("a longer tolerance", "ok", -3600) | {"tolerance": 3600},
        signed_at("too old", "timestamp", -301),
        signed_at("too new", "timestamp", 301),
        signed_at("the year 5138", "timestamp", 99_999_999_999 - NOW),
        signed_at("a shorter tolerance", "timestamp", -11) | {"tolerance": 10},
        vector("another secret", "signature", secrets=(OTHER,)),
        vector("a changed body", "signature", body=BODY + b" "),
        vector("a changed ID", "signature", id="msg_2"),
        vector("a changed timestamp", "signature", timestamp=str(NOW + 1)),
        vector("another version", "signature", signature="v2" + sign()[2:]),
        vector("a truncated signature", "signature", signature=sign()[:-4]),
        vector("an extended signature", "signature", signature=sign() + "A"),
        vector("an empty signature", "signature", signature="v1,"),
        vector("a signature that is not ASCII", "signature", signature="v1," + "é" * 44),
        vector("no ID", "header", id=None),
        vector("no timestamp", "header", timestamp=None),
        vector("no signature", "header", signature=None),
        vector("an empty ID", "header", id="", signature=sign(id="")),
        vector("an ID with a dot", "header", id="msg.1", signature=sign(id="msg.1")),
        vector("a timestamp with a fraction", "header", timestamp=f"{NOW}.0"),
        vector("a timestamp with a sign", "header", timestamp=f"+{NOW}"),
        vector("a timestamp with a line break", "header", timestamp=f"{NOW}\n"),
        vector("a timestamp that overflows", "header", timestamp="9" * 30),
        vector("no secret", "secret", secrets=()),
        vector("an empty secret", "secret", secrets=("",)),
        vector("a short secret", "secret", secrets=(SHORT,), signature=sign(SHORT)),
        vector("a secret that is not base64", "secret", secrets=(CURRENT, "whsec_" + "!" * 44)),
    ]
    lines = ",\n".join(json.dumps(each) for each in vectors)
    (Path(__file__).parents[2] / "webhook-vectors.json").write_text(f"[\n{lines}\n]\n")


if __name__ == "__main__":
    main()
