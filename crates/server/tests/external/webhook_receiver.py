"""A webhook endpoint for the tests, which verifies requests with `standardwebhooks`.

Prints its port, then a line of JSON for each request. The line shows which of the secrets
in a file verify the request.
"""

import argparse
import json
import ssl
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

from standardwebhooks.webhooks import Webhook, WebhookVerificationError

parser = argparse.ArgumentParser()
parser.add_argument("secrets", type=Path)
parser.add_argument("--certificate", type=Path)
ARGUMENTS = parser.parse_args()


def verifies(secret: str, body: bytes, headers: dict[str, str]) -> bool:
    try:
        Webhook(secret).verify(body, headers, json_parse=False)
    except WebhookVerificationError:
        return False
    return True


class Receiver(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def do_POST(self) -> None:
        body = self.rfile.read(int(self.headers["Content-Length"]))
        headers = dict(self.headers.items())
        secrets = ARGUMENTS.secrets.read_text().split()
        line = {
            "bytes": len(body),
            "verified": [verifies(it, body, headers) for it in secrets],
            "forged": any(verifies(it, body + b" ", headers) for it in secrets),
        }
        print(json.dumps(line), flush=True)
        self.send_response(204)
        self.end_headers()


def main() -> None:
    server = ThreadingHTTPServer(("127.0.0.1", 0), Receiver)
    if ARGUMENTS.certificate:
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.load_cert_chain(ARGUMENTS.certificate)
        server.socket = context.wrap_socket(server.socket, server_side=True)
    print(server.server_port, flush=True)
    server.serve_forever()


if __name__ == "__main__":
    main()
