"""The public names and signatures that 0.4.0 added still exist."""

from pathlib import Path

from test_compatibility import public_api


def test_the_api_of_0_4_is_unchanged() -> None:
    released = Path(__file__).with_name("released_api_0_4.txt").read_text().splitlines()
    assert sorted(set(released) - public_api()) == []
