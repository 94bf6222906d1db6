"""The public names and signatures that 0.4.0 added still exist."""

from pathlib import Path

from test_compatibility import public_api

#: Signatures that have since gained an optional parameter or a result, with their old and new ends.
EXTENDED = {
    "courant.JobStatus.__init__(": (
        ") -> None",
        ", failures: 'tuple[JobFailure, ...]' = ()) -> None",
    ),
    "courant.django.publish_on_commit(": ("-> 'None'", "-> 'str'"),
}


def extended(line: str) -> str:
    for start, (old, new) in EXTENDED.items():
        if line.startswith(start):
            return line.removesuffix(old) + new
    return line


def test_the_api_of_0_4_is_unchanged() -> None:
    released = Path(__file__).with_name("released_api_0_4.txt").read_text().splitlines()
    assert sorted(set(map(extended, released)) - public_api()) == []
