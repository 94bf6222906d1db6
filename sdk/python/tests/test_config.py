import json
import ssl
from pathlib import Path
from typing import Any

import pytest

from courant import Client, Config, ConfigError
from courant.options import Settings, parse_url

CONSUMER = {
    "name": "billing",
    "hubAddress": "${HUB}",
    "hubPort": 24353,
    "address": "10.0.0.9",
    "port": 9000,
    "queueSize": "50",
    "queue_full_behaviour": "drop_oldest",
    "dialTimeout": 1000,
    "writeTimeout": "2s",
    "topics": ["sensors.${KIND:-all}", "$${literal}"],
}


def test_a_url_has_credentials_addresses_and_a_namespace() -> None:
    addresses, use_tls, login = parse_url("courants://a%40b:p%2Fw@one,[::1]:9,3.example:1/sh%20op")
    assert [*map(str, addresses)] == ["one:7530", "[::1]:9", "3.example:1"]
    assert use_tls
    assert login == {"user": "a@b", "password": "p/w", "namespace": "sh op"}


@pytest.mark.parametrize(
    "url",
    [
        "",
        "host:7530",
        "courant://",
        "courant://a,,b",
        "courant://u:secret@host:0",
        "courant://u:secret/x@host",
        "courant://u:secret#@host",
        "courant://u:secret",
        "courant://secret@host",
    ],
)
def test_an_invalid_url_does_not_reveal_the_password(url: str) -> None:
    with pytest.raises(ConfigError) as raised:
        Client(url)
    assert "secret" not in str(raised.value)


def test_options_override_the_url() -> None:
    settings = Settings.resolve("courant://u:secret@host/a", {"token": "t", "namespace": "b"})
    assert {"token": "t", "namespace": "b"}.items() <= settings.login.items()
    assert "password" not in settings.login
    with pytest.raises(TypeError, match="'pasword'"):
        Client("courant://host", pasword="x")  # type: ignore[call-arg]


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
def test_a_polestar_file(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, encoding: str) -> None:
    monkeypatch.setenv("HUB", "::1")
    (tmp_path / "c.json").write_text(json.dumps(CONSUMER), encoding)
    assert Config.read(tmp_path / "c.json") == Config(
        "courant://[::1]:24353",
        {"name": "billing", "declare": True, "dial_timeout": 1, "write_timeout": 2},
        {"queue_size": 50, "when_full": "drop_old"},
        {},
        ["sensors.all", "${literal}"],
    )


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
def test_a_file_can_have_comments_and_trailing_commas(tmp_path: Path, encoding: str) -> None:
    text = '// a "b\n{"url": "courant://a", /* c\n// */ "name": "\\"/*d*/\\\\", /**/ } // e'
    (tmp_path / "c.json").write_text(text, encoding)
    config = Config.read(tmp_path / "c.json")
    assert (config.url, config.client) == ("courant://a", {"name": '"/*d*/\\'})


@pytest.mark.parametrize(
    ("text", "problem"),
    [
        ("{}", "url, address or hubAddress is missing"),
        ('{"hubPort": 1, "address": "me"}', "hubAddress .* is missing"),
        ('{"address": "a", "port": 70000}', "port must be from 1 to 65535"),
        ('{"address": "a", "queueSize": true}', "queueSize must be a whole number"),
        ('{"hub_address": "a", "hubAddress": "b"}', "hubAddress is set twice"),
        ('{"url": "courant://a",\nx}', "invalid JSON.*line [12]"),
        ('{"address": "a", "rate": NaN}', "rate must be a number"),
        ("/* a\nb */ {x}", "invalid JSON.*line 2 column 7"),
        ("\n", "is empty"),
        ("[]", "must contain a JSON object"),
    ],
)
def test_an_error_names_the_file_and_the_cause(tmp_path: Path, text: str, problem: str) -> None:
    (tmp_path / "c.json").write_text(text)
    with pytest.raises(ConfigError, match=f"c.json: .*{problem}"):
        Config.read(tmp_path / "c.json")


def test_a_variable_can_be_unquoted(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("HUB_PORT", "9")
    text = '{"address": "a", "port": ${HUB_PORT}, "name": ${UNSET:-a//b}, "declare": false}'
    (tmp_path / "c.json").write_text(text)
    config = Config.read(tmp_path / "c.json")
    assert (config.url, config.client) == ("courant://a:9", {"name": "a//b", "declare": False})


def test_a_publisher_has_the_default_port_of_polestar(tmp_path: Path) -> None:
    (tmp_path / "publisher.json").write_text('{"address": "hub"}')
    assert Config.read(tmp_path / "publisher.json").url == "courant://hub:24353"


@pytest.mark.parametrize(
    ("variables", "given", "expected"),
    [
        ("", {}, "127.0.0.1:7530"),
        ("ADDR=a,b:1 USER=u PASSWORD=p TLS=Off", {}, "a:7530 b:1 password=p user=u"),
        ("ADDR=a TOKEN=t USER=u NAMESPACE=x%20y TLS=1", {}, "a:7530 namespace=x y token=t TLS"),
        ("ADDR=courant://u:p@a/n NAMESPACE=m", {}, "a:7530 namespace=m password=p user=u"),
        ("ADDR=courant://u:p@a USER=v", {}, "specify both"),
        ("URL=courant://u:p@a ADDR=b TOKEN=t USER=v", {}, "a:7530 password=p user=u"),
        ("URL=courant://u@a/n PASSWORD=p NAMESPACE=m", {}, "a:7530 namespace=n password=p user=u"),
        ("URL=courant://a NAMESPACE=m TLS=1 CA=missing TOKEN=t", {}, "a:7530"),
        ("URL=courant://u:p@a", {"user": "v"}, "a:7530 password=p user=v"),
        ("URL=courant://a USER=u PASSWORD=p", {}, "a:7530"),
        ("URL=courants://a CA=missing", {}, "cannot load the CA certificates in missing"),
        ("ADDR=a PASSWORD=p", {}, "a:7530"),
        ("ADDR=a TOKEN=t", {"ssl_context": ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)}, "a:7530 TLS"),
        ("ADDR=a USER=u PASSWORD=p", {"token": "t"}, "a:7530 token=t"),
        ("ADDR=a TOKEN=t PASSWORD=p", {"user": "u"}, "a:7530 password=p user=u"),
        ("ADDR=a TOKEN=t CA=missing", {"url": "courant://b"}, "b:7530"),
        ("CA=missing", {}, "cannot load the CA certificates in missing"),
        ("ADDR=a:0", {}, "invalid COURANT_ADDR"),
    ],
)
def test_the_variables_of_the_command_apply(
    variables: str, given: Any, expected: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    pairs = (each.split("=") for each in variables.split())
    monkeypatch.setattr("os.environ", {f"COURANT_{name}": value for name, value in pairs})
    try:
        settings = Settings.resolve(given.pop("url", None), given)
    except ConfigError as error:
        found = str(error)[: len(expected)]
    else:
        names = ("namespace", "password", "token", "user")
        login = [f"{name}={settings.login[name]}" for name in names if name in settings.login]
        found = " ".join([*map(str, settings.addresses), *login, *["TLS"] * bool(settings.tls)])
    assert found == expected
