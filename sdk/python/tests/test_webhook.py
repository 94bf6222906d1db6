import base64
import json
import pickle
from datetime import datetime, timezone
from pathlib import Path
from typing import Any

import pytest

import courant

VECTORS = json.loads((Path(__file__).parents[2] / "webhook-vectors.json").read_text())


@pytest.mark.parametrize("vector", VECTORS, ids=lambda vector: vector["name"])
def test_vector(vector: dict[str, Any]) -> None:
    try:
        webhook = courant.verify_webhook(
            vector["secrets"],
            vector["headers"],
            base64.b64decode(vector["body_base64"]),
            tolerance=vector.get("tolerance", 300),
            now=datetime.fromtimestamp(vector["now"], timezone.utc),
        )
        outcome = "ok" if webhook.id == "msg_1" else webhook.id
    except courant.WebhookError as error:
        outcome = pickle.loads(pickle.dumps(error)).reason
    except courant.ConfigError:
        outcome = "secret"
    assert outcome == vector["expect"]


def test_the_defaults_reject_an_old_request_and_a_parsed_body() -> None:
    secret, headers = VECTORS[0]["secrets"][0], VECTORS[0]["headers"]
    text = base64.b64decode(VECTORS[0]["body_base64"]).decode()
    with pytest.raises(courant.WebhookError, match="tolerance is 300 s"):
        courant.verify_webhook(secret, headers, text)
    with pytest.raises(TypeError, match="raw bytes"):
        courant.verify_webhook(secret, headers, json.loads(text))
