#!/usr/bin/env python3
"""Writes a program that uses the entire public API of the stable libraries.

Run it in the repository's root at a release, and add the new module to `tests/it/main.rs`:

    RUSTC_BOOTSTRAP=1 RUSTDOCFLAGS='-Z unstable-options --output-format json' \\
        cargo doc --no-deps --lib
    crates/doors/record.py target/doc crates/doors/tests/it/v0_5
"""

import json
import re
import sys
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import Any

Json = Any
Key = tuple[str, ...]

STABLE = {"courant": "broker", "courant_client": "client", "courant_protocols": "protocols"}
INTERNAL = ["courant_engine", "courant_storage", "courant_wire"]
PRELUDE = {
    *"AsRef Box Clone Copy Default Eq ExactSizeIterator Fn FnMut FnOnce From FromIterator".split(),
    *"Future Into IntoFuture IntoIterator Iterator Option Ord PartialEq PartialOrd".split(),
    *"Send Sized String Sync TryFrom TryInto Unpin Vec".split(),
}
# rustdoc names the module that defines an item, which can be private.
PUBLIC_PATHS = [
    (r"^(core|alloc)::", "std::"),
    (r"^std::result::Result$", "Result"),
    (r"^std::(collections|io|iter|net|ops|str|task|hash|num)::.*::", r"std::\1::"),
    (r"^serde_core::", "serde::"),
    (r"^(bytes|rustls|serde_json)::.*::", r"\1::"),
    (r"^tokio::(runtime|net|task|time)::.*::", r"tokio::\1::"),
    (r"::bounded::", "::"),
]
SKIPPED_TRAITS = {
    *"Drop Freeze RefUnwindSafe StructuralPartialEq UnsafeUnpin UnwindSafe".split(),
    *"ComposeSchema ToSchema TrivialClone".split(),
}
# `Options` has one more field with the `testing` feature. Only the broker builds a `StatsSnapshot`.
OPEN_STRUCTS = {"broker::Options", "broker::StatsSnapshot"}
# A type that users cannot name.
UNNAMED = "_"


def is_named(text: str) -> bool:
    return not re.search(r"(?<![\w'])_(?![\w:])", text)


def angled(parts: Iterable[str]) -> str:
    text = ", ".join(parts)
    return f"<{text}>" if text else ""


def tagged(value: Json) -> tuple[str, Json]:
    return (value, None) if isinstance(value, str) else next(iter(value.items()))


class Api:
    """Finds the public paths of all items."""

    def __init__(self, directory: Path) -> None:
        self.items: dict[Key, tuple[Json, Json]] = {}
        self.paths: dict[Key, list[str]] = {}
        for name in [*STABLE, *INTERNAL]:
            crate = json.loads((directory / f"{name}.json").read_text())
            for number, item in crate["index"].items():
                if item["crate_id"] == 0 and number in crate["paths"]:
                    self.items[self.key(crate, number)] = crate, item
        for name, alias in STABLE.items():
            self.walk(*self.items["module", name], alias)

    @staticmethod
    def key(crate: Json, number: int | str) -> Key:
        entry = crate["paths"].get(str(number), {"kind": "hidden", "path": ["courant"]})
        return (entry["kind"], *entry["path"])

    def walk(self, crate: Json, module: Json, prefix: str) -> None:
        for number in module["inner"]["module"]["items"]:
            item = crate["index"][str(number)]
            named = item["inner"].get("use", item)
            key = self.key(crate, named["id"])
            if named.get("is_glob"):
                local = crate["index"].get(str(named["id"]))
                self.walk(*((crate, local) if local else self.items[key]), prefix)
            elif key[0] == "module":
                self.walk(*self.items[key], f"{prefix}::{named['name']}")
            else:
                self.paths.setdefault(key, []).append(f"{prefix}::{named['name']}")

    def name(self, key: Key) -> str:
        if key in self.paths:
            return min(self.paths[key], key=lambda path: (path.count(":"), path))
        if key[1].startswith("courant"):
            return UNNAMED
        if key[1] in ("core", "alloc") and key[-1] in PRELUDE:
            return key[-1]
        path = "::".join(key[1:])
        for pattern, public in PUBLIC_PATHS:
            path = re.sub(pattern, public, path)
        return path


class Syntax:
    """Prints the types of one crate."""

    def __init__(self, api: Api, crate: Json) -> None:
        self.api = api
        self.crate = crate
        self.self_type = "Self"

    def path(self, path: Json) -> str:
        name = self.api.name(Api.key(self.crate, path["id"]))
        if path["path"].endswith("Boxed"):
            name = "Boxed"  # The tests have their own copy of this hidden alias.
        if name == UNNAMED or not path["args"]:
            return name
        kind, it = tagged(path["args"])
        if kind == "parenthesized":
            return f"{name}({', '.join(map(self.type, it['inputs']))}){self.output(it)}"
        equal = [f"{c['name']} = {self.type(c['binding']['equality'])}" for c in it["constraints"]]
        return name + angled([*map(self.type, it["args"]), *equal])

    def output(self, signature: Json) -> str:
        return f" -> {self.type(signature['output'])}" if signature["output"] else ""

    def bound(self, bound: Json) -> str:
        binder = angled(each["name"] for each in bound["generic_params"])
        maybe = "?" if bound.get("modifier") == "maybe" else ""
        return (binder and f"for{binder} ") + maybe + self.path(bound["trait"])

    def bounds(self, bounds: Json) -> str:
        kept = (each for each in bounds if "use" not in each)
        return " + ".join(each.get("outlives") or self.bound(each["trait_bound"]) for each in kept)

    def type(self, value: Json) -> str:
        kind, it = tagged(value)
        match kind:
            case "primitive" | "generic" | "lifetime":
                return self.self_type if it == "Self" else str(it)
            case "type":
                return self.type(it)
            case "resolved_path":
                return self.path(it)
            case "tuple":
                return f"({', '.join(map(self.type, it))}{',' * (len(it) == 1)})"
            case "slice":
                return f"[{self.type(it)}]"
            case "array":
                return f"[{self.type(it['type'])}; {it['len']}]"
            case "borrowed_ref":
                target = self.type(it["type"])
                target = f"({target})" if re.match(r"(dyn|impl) .* \+ ", target) else target
                lifetime = f"{it['lifetime']} " if it["lifetime"] else ""
                return f"&{lifetime}{'mut ' * it['is_mutable']}{target}"
            case "impl_trait":
                return f"impl {self.bounds(it)}"
            case "dyn_trait":
                text = " + ".join(filter(None, [*map(self.bound, it["traits"]), it["lifetime"]]))
                return f"dyn {text}" if is_named(text) else UNNAMED
            case "function_pointer":
                inputs = ", ".join(self.type(each) for _, each in it["sig"]["inputs"])
                return f"fn({inputs}){self.output(it['sig'])}"
            case "qualified_path":
                return f"{self.type(it['self_type'])}::{it['name']}"
        raise ValueError(f"cannot print the type {value}")

    def generics(self, *scopes: Json) -> tuple[list[str], str]:
        """Returns the names of the parameters, lifetimes first, and their `where` clause."""
        names, clauses = [], []
        for scope in scopes:
            for parameter in scope["params"]:
                it = tagged(parameter["kind"])[1]
                if not it.get("is_synthetic"):
                    names.append(parameter["name"])
                    if it.get("bounds"):
                        clauses.append(f"{parameter['name']}: {self.bounds(it['bounds'])}")
            for it in (each["bound_predicate"] for each in scope["where_predicates"]):
                clauses.append(f"{self.type(it['type'])}: {self.bounds(it['bounds'])}")
        names.sort(key=lambda name: name[0] != "'")
        return names, f" where {', '.join(clauses)}" if clauses else ""


class Uses(Syntax):
    """Writes the code that uses one item."""

    def children(self, numbers: Iterable[int | None]) -> list[Json]:
        return [self.crate["index"][str(number)] for number in numbers if number is not None]

    def item(self, path: str, item: Json) -> Iterator[str]:
        kind, it = tagged(item["inner"])
        if kind in ("function", "constant", "static"):
            yield self.member(path, item)
        elif kind == "trait":
            yield from self.trait(path, it)
        elif kind in ("struct", "enum", "type_alias"):
            names, where = self.generics(it["generics"])
            self.self_type = path + angled(names)
            body = list(self.shape(path, item))
            if body:
                yield f"fn _shape{angled(names)}(it: {self.self_type}){where} {{"
                yield from (f"    {line}" for line in body)
                yield "}"
            yield from self.impls(
                [each["inner"]["impl"] for each in self.children(it.get("impls", []))]
            )

    def shape(self, path: str, item: Json) -> Iterator[str]:
        kind, it = tagged(item["inner"])
        if kind == "type_alias":
            yield f"is::<{self.type(it['type'])}>(&raw const it);"
            return
        if kind == "struct":
            arms = [self.arm(path, item)]
        else:
            arms = [self.arm(f"{path}::{v['name']}", v) for v in self.children(it["variants"])]
            if "non_exhaustive" in item["attrs"] or it["has_stripped_variants"]:
                arms.append("_ => {}")
        if arms != [f"{path} {{ .. }} => {{}}"]:
            yield from ["match &it {", *(f"    {arm}" for arm in arms), "}"]

    def arm(self, path: str, item: Json) -> str:
        """A pattern without `..` compiles exactly if a literal with the same fields does."""
        kind, it = tagged(tagged(item["inner"])[1]["kind"])
        is_open = "non_exhaustive" in item["attrs"] or path in OPEN_STRUCTS
        if it is None:
            return f"{path}{' { .. }' * is_open} => {{}}"
        is_tuple = kind == "tuple"
        is_open |= None in it if is_tuple else it["has_stripped_fields"]
        patterns, checks = [], []
        for field in self.children(it if is_tuple else it["fields"]):
            name = {"type": "r#type", "match": "r#match"}.get(field["name"], field["name"])
            variable = f"f{name}" if is_tuple else name
            patterns.append(f"{name}: {variable}" if is_tuple else name)
            checks.append(f" is::<{self.type(field['inner']['struct_field'])}>({variable});")
        pattern = ", ".join(patterns + [".."] * is_open)
        return f"{path} {{ {pattern} }} => {{{''.join(checks)}{' ' * bool(checks)}}}"

    def impls(self, impls: list[Json]) -> Iterator[str]:
        traits: dict[str, list[str]] = {}
        for it in impls:
            if it["blanket_impl"] or it["is_negative"]:
                continue
            if it["trait"] and Api.key(self.crate, it["trait"]["id"])[-1] in SKIPPED_TRAITS:
                continue
            self.self_type = self.type(it["for"]).replace("'_", "'static")
            if not it["trait"]:
                for member in self.children(it["items"]):
                    yield self.member(
                        f"<{self.self_type}>::{member['name']}", member, it["generics"]
                    )
            elif all(name[0] == "'" for name in self.generics(it["generics"])[0]):
                bound = f"{self.self_type}: {self.path(it['trait'])}"
                bound = re.sub(r"&(?!')", "&'static ", re.sub(r"'\w+", "'static", bound))
                subject, trait = bound.split(": ", 1)
                if is_named(subject) and is_named(trait):
                    traits.setdefault(subject, []).append(trait)
        for subject, names in traits.items():
            yield f"implements!({subject}: {' + '.join(sorted(names))});"

    def member(self, path: str, item: Json, *outer: Json) -> str:
        kind, it = tagged(item["inner"])
        if kind != "function":
            names, where = self.generics(*outer)
            check = f"is::<{self.type(it['type'])}>(&{path});"
            return f"fn {item['name']}{angled(names)}(){where} {{ {check} }}"
        names, where = self.generics(*outer, it["generics"])
        inputs = {
            "this" if name == "self" else f"a{index}": self.type(each)
            for index, (name, each) in enumerate(it["sig"]["inputs"])
        }
        own = angled(name for name in self.generics(it["generics"])[0] if name[0] != "'")
        arguments = ", ".join(name if is_named(each) else "any()" for name, each in inputs.items())
        call = f"{path}{own and '::' + own}({arguments})"
        output = self.output(it["sig"])
        # Only a method ties the elided lifetimes of its result to its first argument.
        if inputs.get("this", "").startswith("&") and re.search(r"&(?!')|'_", output):
            names.insert(0, "'this")
            inputs["this"] = re.sub(r"^&(?!')", "&'this ", inputs["this"])
            output = re.sub(r"&(?!')", "&'this ", output).replace("'_", "'this")
        parameters = ", ".join(f"{name}: {each}" for name, each in inputs.items() if is_named(each))
        if it["header"]["is_async"]:
            is_generic = "impl " in parameters or any(name[0] != "'" for name in names)
            call = f"{call}.await" if is_generic else f"sendable({call}).await"
        if not is_named(output):
            call = f"let _: {UNNAMED if 'impl ' in output else output[4:]} = {call};"
            output = ""
        prefix = "async " * it["header"]["is_async"] + "const " * it["header"]["is_const"]
        return f"{prefix}fn {item['name']}{angled(names)}({parameters}){output}{where} {{ {call} }}"

    def trait(self, path: str, it: Json) -> Iterator[str]:
        """Implements a trait once with its required methods, and once with all."""
        names, where = self.generics(it["generics"])
        if it["is_dyn_compatible"]:
            yield f"fn _object{angled(names)}(_: &dyn {path}{angled(names)}){where} {{}}"
        for user in ("Minimal", "Complete"):
            yield f"#[derive(Clone, Debug)] struct {user};"
            yield f"impl{angled(names)} {path}{angled(names)} for {user}{where} {{"
            for member in self.children(it["items"]):
                method = member["inner"]["function"]
                is_opaque = re.match(r" -> impl (?!Future)", self.output(method["sig"]))
                if not method["has_body"] or (user == "Complete" and not is_opaque):
                    yield f"    {self.method(member['name'], method)}"
            yield "}"

    def method(self, name: str, it: Json) -> str:
        names, where = self.generics(it["generics"])
        inputs = ", ".join(f"{each}: {self.type(value)}" for each, value in it["sig"]["inputs"])
        output = self.output(it["sig"])
        body = "async { any() }" if output.startswith(" -> impl Future") else "any()"
        return f"fn {name}{angled(names)}({inputs}){output}{where} {{ {body} }}"


def main(source: Path, target: Path) -> None:
    api = Api(source)
    head = "// @generated by crates/doors/record.py at a release. Never edit it.\n\n"
    files = {alias: [head + "use crate::prelude::*;"] for alias in [*STABLE.values(), "model"]}
    for key in sorted(api.paths, key=api.name):
        path = api.name(key)
        lines = [f"use {each} as _;" for each in sorted(api.paths[key])]
        if key in api.items:
            crate, item = api.items[key]
            lines += Uses(api, crate).item(path, item)
        file = "model" if path.startswith("broker::model::") else path.split("::")[0]
        files[file] += ["#[rustfmt::skip]", "const _: () = {", *(f"    {it}" for it in lines), "};"]
    target.mkdir(exist_ok=True)
    (target / "mod.rs").write_text(head + "".join(f"mod {it};\n" for it in sorted(files)))
    for alias, lines in files.items():
        (target / f"{alias}.rs").write_text("\n".join(lines) + "\n")


if __name__ == "__main__":
    main(Path(sys.argv[1]), Path(sys.argv[2]))
