"""Every public name and signature of the last release still exists.

After a release, update the list with:

    PYTHONPATH=src python tests/test_compatibility.py > tests/released_api.txt
"""

import ast
import importlib
import inspect
import pkgutil
import re
import typing
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import courant

SPECIAL = re.compile(r"__(init|a?enter|a?exit|a?iter|a?next|await)__")


def describe(path: str, value: Any) -> Iterator[str]:
    if inspect.isfunction(value) or inspect.ismethod(value):
        prefix = "async " if inspect.iscoroutinefunction(value) else ""
        yield f"{prefix}{path}{inspect.signature(value)}"
    elif isinstance(value, property):
        yield from describe(f"property {path}", value.fget)
    elif inspect.isclass(value) and value.__module__.startswith("courant"):
        yield from describe_class(path, value)
    elif typing.get_origin(value) is typing.Literal:
        yield from (f"{path} allows {each!r}" for each in typing.get_args(value))
    else:
        yield f"{path} = {value!r}" if isinstance(value, str | int) else path


def describe_class(path: str, value: Any) -> Iterator[str]:
    if typing.is_typeddict(value):
        yield f"{path} requires {sorted(value.__required_keys__)}"
    for base in value.__mro__:
        if issubclass(base, Exception):
            yield f"{path} is a {base.__name__}"
        if not base.__module__.startswith("courant"):
            continue
        for name, hint in inspect.get_annotations(base).items():
            if not name.startswith("_"):
                yield f"{path}.{name}: {getattr(hint, '__forward_arg__', hint)}"
        for name in vars(base):
            if not name.startswith("_") or SPECIAL.fullmatch(name):
                yield from describe(f"{path}.{name}", getattr(value, name))
        for node in ast.walk(ast.parse(inspect.getsource(base))):
            match node:
                case ast.Attribute(ast.Name("self"), name, ast.Store()) if name[0] != "_":
                    yield f"{path}.{name}"


def public_names(module: Any) -> Iterator[str]:
    yield from getattr(module, "__all__", ())
    for node in ast.parse(inspect.getsource(module)).body:
        match node:
            case (
                ast.ClassDef(name)
                | ast.FunctionDef(name)
                | ast.Assign([ast.Name(name)])
                | ast.AnnAssign(ast.Name(name))
            ) if name[0] != "_":
                yield name


def public_api() -> set[str]:
    modules = [each.name for each in pkgutil.iter_modules(courant.__path__, "courant.")]
    lines = set()
    for path in ["courant", *(each for each in modules if "._" not in each)]:
        module = importlib.import_module(path)
        for name in public_names(module):
            value = getattr(module, name)
            lines.add(f"{path}.{name}")
            if module is courant or value is not getattr(courant, name, None):
                lines.update(describe(f"{path}.{name}", value))
    return lines


def test_the_released_api_is_unchanged() -> None:
    released = Path(__file__).with_name("released_api.txt").read_text().splitlines()
    assert sorted(set(released) - public_api()) == []


if __name__ == "__main__":
    print(*sorted(public_api()), sep="\n")
