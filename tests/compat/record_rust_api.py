#!/usr/bin/env python3
"""Usage: record_rust_api.py DOC_DIR LISTING

Adds the API of the crate uo2cb to LISTING, and keeps the existing entries. DOC_DIR has rustdoc's JSON for all crates
of the workspace. The script `record` calls this one. The header of rust-api.txt describes the format.
"""

from __future__ import annotations

import json
import re
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any, NamedTuple

Json = dict[str, Any]
# The indented lines below each unindented line.
Listing = dict[str, set[str]]

# Enums that are documented as extensible, although they lack #[non_exhaustive].
EXTENSIBLE = {"Refusal"}
# Core types that are meant only for drivers, although they are passed to heartbeat methods. They may grow.
DRIVER_TYPES = {"Effects", "FenceReason", "NodeManager", "Note"}
# The traits that programs rely on without naming them. Each set gets one line. rust_api.rs has the same list.
COMMON_TRAITS = set("Clone Copy Debug Default Display Eq Error Hash Ord PartialEq PartialOrd".split())
AUTO_TRAITS = set("RefUnwindSafe Send Sync Unpin UnwindSafe".split())
# Standard types that are in the prelude, or deeper than a top-level module.
STD_PATHS = {
    "std::boxed::Box": "Box",
    "std::option::Option": "Option",
    "std::os::BorrowedFd": "std::os::fd::BorrowedFd",
    "std::os::OwnedFd": "std::os::fd::OwnedFd",
    "std::os::UnixDatagram": "std::os::unix::net::UnixDatagram",
    "std::os::UnixListener": "std::os::unix::net::UnixListener",
    "std::os::UnixStream": "std::os::unix::net::UnixStream",
    "std::result::Result": "Result",
    "std::string::String": "String",
    "std::vec::Vec": "Vec",
}
# The concrete type to pass for each `impl Trait` parameter.
ARGUMENT_TYPES = {
    "AsRef<[u8]>": "&[u8]",
    "AsRef<OsStr>": "&str",
    "AsRef<Path>": "&std::path::Path",
    "Into<PathBuf>": "std::path::PathBuf",
    "Into<String>": "String",
}
# The order of the lines below an item.
KEYWORDS = ["impl", "exhaustive", "tuple", "field", "variant", "const", "fn", "use"]


class Item(NamedTuple):
    crate: str
    id: str


class Api:
    """The public items of uo2cb, including those that it re-exports from other crates."""

    def __init__(self, doc_dir: Path) -> None:
        self.crates: dict[str, Json] = {file.stem: json.loads(file.read_text()) for file in doc_dir.glob("*.json")}
        self.definitions = {
            tuple(summary["path"]): Item(name, id)
            for name, crate in self.crates.items()
            for id, summary in crate["paths"].items()
            if summary["crate_id"] == 0
        }
        # The shortest public path of each item.
        self.paths: dict[Item, str] = {}
        self.find_paths(self.definitions["uo2cb",], "uo2cb")
        # The items to record. An item of the engine is added only when a recorded signature uses it.
        self.pending = [item for item, path in self.paths.items() if not path.startswith("uo2cb::core::")]

    def json(self, item: Item) -> Json:
        found: Json = self.crates[item.crate]["index"][item.id]
        return found

    def inner(self, item: Item) -> tuple[str, Any]:
        """The kind of an item, such as `struct`, and its details."""
        ((kind, details),) = self.json(item)["inner"].items()
        return kind, details

    def resolve(self, crate: str, id: int | None) -> Item | None:
        """Follows a reference to the crate that defines the item. None if that is outside the workspace."""
        if str(id) in self.crates[crate]["index"]:
            return Item(crate, str(id))
        return self.definitions.get(tuple(self.crates[crate]["paths"].get(str(id), {}).get("path", [])))

    def children(self, parent: Item, ids: list[int]) -> list[Item]:
        """Omits private and hidden items, which are not in rustdoc's index."""
        return [Item(parent.crate, str(id)) for id in ids if str(id) in self.crates[parent.crate]["index"]]

    def find_paths(self, module: Item, prefix: str) -> None:
        for item in self.children(module, self.inner(module)[1]["items"]):
            name, (kind, inner) = self.json(item)["name"], self.inner(item)
            if kind == "use":
                target = self.resolve(item.crate, inner["id"])
                if target is None:
                    continue
                if inner["is_glob"]:
                    self.find_paths(target, prefix)
                    continue
                item, name = target, inner["name"]

            path = f"{prefix}::{name}"
            if self.inner(item)[0] == "module":
                self.find_paths(item, path)
            elif item not in self.paths or len(path) < len(self.paths[item]):
                self.paths[item] = path

    def type_name(self, crate: str, type: Json) -> str:
        """The type as a program writes it, with `_` for each part that a program cannot name."""
        kind, inner = next(iter(type.items()))
        if kind == "primitive":
            return "!" if inner == "never" else str(inner)
        if kind == "generic" and inner == "Self":
            return "Self"
        if kind == "tuple":
            return f"({', '.join(self.type_name(crate, part) for part in inner)}{',' if len(inner) == 1 else ''})"
        if kind == "slice":
            return f"[{self.type_name(crate, inner)}]"
        if kind == "array" and inner["len"].isdigit():
            return f"[{self.type_name(crate, inner['type'])}; {inner['len']}]"
        if kind == "borrowed_ref":
            lifetime = "'static " if inner["lifetime"] == "'static" else ""
            return f"&{lifetime}{'mut ' if inner['is_mutable'] else ''}{self.type_name(crate, inner['type'])}"
        if kind == "dyn_trait" and len(inner["traits"]) == 1:
            name = self.type_name(crate, {"resolved_path": inner["traits"][0]["trait"]})
            return name if name == "_" else f"dyn {name}"
        if kind == "resolved_path" and "parenthesized" not in (inner["args"] or {}):
            path = self.public_path(crate, inner["id"])
            return path if path == "_" else path + self.generic_arguments(crate, inner)
        return "_"

    def generic_arguments(self, crate: str, path: Json) -> str:
        arguments = path["args"]["angle_bracketed"]["args"] if path["args"] else []
        names = [self.type_name(crate, one["type"]) if "type" in one else "'_" for one in arguments]
        return f"<{', '.join(names)}>" if names else ""

    def argument_type(self, crate: str, type: Json) -> str | None:
        """A concrete type to pass for a parameter. None for an unsupported `impl Trait`."""
        if "impl_trait" not in type:
            return self.type_name(crate, type)

        bound = type["impl_trait"][0]["trait_bound"]["trait"]
        if closure := (bound["args"] or {}).get("parenthesized"):
            inputs = ", ".join(self.type_name(crate, one) for one in closure["inputs"])
            return f"fn({inputs}){self.return_type(crate, closure['output'])}"
        if bound["path"] == "IntoIterator":
            element = bound["args"]["angle_bracketed"]["constraints"][0]["binding"]["equality"]["type"]
            return f"Vec<{self.type_name(crate, element)}>"
        return ARGUMENT_TYPES.get(re.sub(r"\w+::", "", bound["path"] + self.generic_arguments(crate, bound)))

    def return_type(self, crate: str, output: Json | None) -> str:
        return f" -> {self.type_name(crate, output)}" if output else ""

    def public_path(self, crate: str, id: int) -> str:
        item = self.resolve(crate, id)
        if item in self.paths:
            self.pending.append(item)
            return self.paths[item]

        # rustdoc reports the defining module, which is often private. The standard library exports a type from the
        # top-level module above that one.
        path: list[str] = self.crates[crate]["paths"].get(str(id), {"path": ["private"]})["path"]
        if path[0] == "serde_json":
            return f"serde_json::{path[-1]}"
        if path[0] not in ("std", "core", "alloc"):
            return "_"
        public = "::".join(["std", path[1], path[-1]])
        return STD_PATHS.get(public, public)

    def field_type(self, field: Item) -> str:
        return self.type_name(field.crate, self.inner(field)[1])

    def named_field(self, field: Item) -> str:
        return f"{self.json(field)['name']}: {self.field_type(field)}"

    def tuple_fields(self, parent: Item, ids: list[int]) -> str:
        return f"({', '.join(map(self.field_type, self.children(parent, ids)))})"

    def function_or_constant(self, item: Item, name: str) -> str | None:
        """None for other items, and for a function that no concrete call is known for."""
        kind, inner = self.inner(item)
        if kind in ("constant", "assoc_const"):
            return f"const {name}: {self.type_name(item.crate, inner['type'])}"
        if kind != "function":
            return None

        inputs = [self.argument_type(item.crate, type) for _, type in inner["sig"]["inputs"]]
        parameters = [one["kind"]["type"] for one in inner["generics"]["params"] if "type" in one["kind"]]
        if None in inputs or not all(one["is_synthetic"] for one in parameters):
            return None

        return f"fn {name}({', '.join(map(str, inputs))}){self.return_type(item.crate, inner['sig']['output'])}"

    def data_members(self, item: Item) -> Iterator[str]:
        """The lines for the fields of a struct or the variants of an enum."""
        kind, inner = self.inner(item)
        extensible = "non_exhaustive" in self.json(item)["attrs"] or self.json(item)["name"] in EXTENSIBLE
        if kind == "enum":
            extensible |= inner["has_stripped_variants"]
            for variant in self.children(item, inner["variants"]):
                shape, fields = self.inner(variant)[1]["kind"], ""
                if "tuple" in shape:
                    fields = self.tuple_fields(item, shape["tuple"])
                elif "struct" in shape:
                    fields = (
                        f" {{ {', '.join(map(self.named_field, self.children(item, shape['struct']['fields'])))} }}"
                    )
                yield f"variant {self.json(variant)['name']}{fields}"
        elif "plain" in inner["kind"]:
            extensible |= inner["kind"]["plain"]["has_stripped_fields"]
            for field in self.children(item, inner["kind"]["plain"]["fields"]):
                yield f"field {self.named_field(field)}"
        elif "tuple" in inner["kind"]:
            if not extensible and None not in inner["kind"]["tuple"]:
                yield f"tuple {self.tuple_fields(item, inner['kind']['tuple'])}"
            return

        if not extensible:
            yield "exhaustive"

    def impl_members(self, item: Item) -> Iterator[str]:
        """The lines for the traits, methods and constants of a type."""
        for block in self.children(item, self.inner(item)[1]["impls"]):
            impl = self.inner(block)[1]
            if impl["trait"] is None:
                for member in self.children(item, impl["items"]):
                    name = self.json(member)["name"]
                    if line := self.function_or_constant(member, name):
                        yield line
                    else:
                        print(f"{self.paths[item]}::{name} is generic; list it with concrete types", file=sys.stderr)
            elif not impl["is_negative"] and not impl["blanket_impl"]:
                name = impl["trait"]["path"].split("::")[-1]
                if name in COMMON_TRAITS | AUTO_TRAITS:
                    yield f"impl {name}"

    def add_to(self, listing: Listing) -> None:
        done = set()
        while self.pending:
            item = self.pending.pop()
            if item in done or self.json(item)["name"] in DRIVER_TYPES:
                continue
            done.add(item)

            path, (kind, inner) = self.paths[item], self.inner(item)
            parameters = [one["kind"] for one in inner["generics"]["params"]] if kind in ("struct", "enum") else None
            if parameters is not None and all(one["type"]["default"] for one in parameters if "type" in one):
                path += "<'_>" if any("lifetime" in one for one in parameters) else ""
                own_type = re.compile(re.escape(path) + r"(?![\w:<])")
                lines = [*self.data_members(item), *self.impl_members(item)]
                listing.setdefault(f"{kind} {path}", set()).update(own_type.sub("Self", line) for line in lines)
                continue

            module, name = path.rsplit("::", 1)
            if kind == "trait":
                # The methods are not listed, but the types that they use are.
                for method in self.children(item, inner["items"]):
                    self.function_or_constant(method, name)
            line = self.function_or_constant(item, name) or f"use {name}"
            listing.setdefault(f"mod {module}", set()).add(line)


def parse(text: str) -> tuple[str, Listing]:
    """Returns the header comment and the entries."""
    header, *blocks = text.strip().split("\n\n")
    listing: Listing = {}
    for block in blocks:
        item, *members = (line.strip() for line in block.splitlines() if not line.lstrip().startswith("#"))
        listing.setdefault(item, set()).update(members)
    return header, listing


def render(header: str, listing: Listing) -> str:
    blocks = [header]
    for item in sorted(listing, key=lambda item: item.split()[1]):
        impls = {line for line in listing[item] if line.startswith("impl ")}
        traits = {name for line in impls for name in line.removeprefix("impl ").split(" + ")}
        lines = [f"impl {' + '.join(sorted(group))}" for group in (traits - AUTO_TRAITS, traits & AUTO_TRAITS) if group]
        lines += sorted(listing[item] - impls, key=lambda line: (KEYWORDS.index(line.split()[0]), line))
        blocks.append("\n    ".join([item, *lines]))
    return "\n\n".join(blocks) + "\n"


def main() -> None:
    if len(sys.argv) != 3:
        sys.exit(__doc__)
    doc_dir, file = map(Path, sys.argv[1:])
    header, listing = parse(file.read_text(encoding="utf-8-sig"))
    Api(doc_dir).add_to(listing)
    file.write_text(render(header, listing))


if __name__ == "__main__":
    main()
