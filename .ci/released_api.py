"""Prints a Rust library that compiles only while a release's public API can still be used in the same way.

Usage: released_api.py RUSTDOC_JSON… --internal RUSTDOC_JSON…   (the library crates of one release, from .ci/rustdoc-json)

Of an internal crate, only what the others re-export is public.

Unlike cargo-semver-checks, the compiler follows re-exports between crates. Each line of the output is one check.
Results pass through a tuple variable, because a coercion would otherwise hide a changed type.
`#[doc(hidden)]` items are not checked. Any construct that is not handled here is an error.
"""

import argparse
import gc
import json
import pathlib
import re
from collections.abc import Iterable, Iterator
from typing import Any

Json = Any
FORMAT_VERSION = 61
PRELUDE = """#![allow(warnings, reason = "the program is only compiled, and uses deprecated items")]
#![deny(ambiguous_glob_imports)]
use std::marker::PhantomData as Is;
fn type_of<T: ?Sized>(_: &T) -> Is<T> { Is }
fn any<T>() -> T { loop {} }
fn send<T: Send>(value: T) -> T { value }"""
UNSTABLE_TRAITS = {"Freeze", "StructuralPartialEq", "TrivialClone", "UnsafeUnpin"}
# The JSON does not say whether a future is `Send`. Users spawn them, so those without type parameters must be, except these.
NOT_SEND = {"portolan_chaos::interop::run", "portolan_chaos::kube::inside"}
# A type without a public path is written `_`, and left to inference.
UNNAMED = re.compile(r"(?<!')\b_\b")
# Rustdoc names a foreign item by its definition, which is often in a private module. The first match gives its public path.
FOREIGN_PATHS = [
    (r"(?:core|alloc|std)::(sync::atomic|\w+)::(?:.*::)?", r"std::\1::"),
    (r"(bytes|jiff|prost|rustls|serde_json|http)::.*::", r"\1::"),
    (r"(clap)_builder::.*::|(serde)_core(::de|::ser)::(?:.*::)?", r"\1\2\3::"),
    (r"envoy_types::generated::", "envoy_types::pb::"),
    (r"futures_core::", "futures::"),
    (r"k8s_openapi::(?:v1_\d+::(.*::))?\w+::", r"k8s_openapi::\1"),
    (r"kube_client::config::incluster_config::Error", "kube::config::InClusterError"),
    (r"kube_client::", "kube::"),
    (r"kube_core::(object::)?(?:.*::)?", r"kube::core::\1"),
    (r"(rand::rngs|rcgen|tokio::(?:io|net|time|sync::\w+)|tokio_util::\w+)::(?:.*::)?", r"\1::"),
    (r"tonic::status::", "tonic::"),
    (r"tonic::transport::server::conn::", "tonic::transport::server::"),
    (r"tower_(?:layer|service)::", "tower::"),
]


def unknown(value: Json) -> Exception:
    return NotImplementedError(f"unsupported rustdoc JSON: {json.dumps(value)[:500]}")


def tagged(value: Json) -> tuple[str, Json]:
    """The variant and the content of a serialized enum."""
    if isinstance(value, str):
        return value, None
    ((tag, content),) = value.items()
    return tag, content


def hidden(item: Json) -> bool:
    return {"other": "#[doc(hidden)]"} in item["attrs"]


def listed(parts: Iterable[str]) -> str:
    """With a trailing comma, so that a single part also makes a tuple."""
    return "".join(f"{part}, " for part in parts)


def with_lifetime(value: Json, lifetime: str) -> Json:
    """Names the elided lifetimes of a type, except in function types, which have their own."""
    if isinstance(value, list):
        return [with_lifetime(part, lifetime) for part in value]
    if not isinstance(value, dict) or "parenthesized" in value or "function_pointer" in value:
        return lifetime if value == "'_" else value
    if "borrowed_ref" in value:
        value = {"borrowed_ref": value["borrowed_ref"] | {"lifetime": value["borrowed_ref"]["lifetime"] or lifetime}}
    return {key: with_lifetime(part, lifetime) for key, part in value.items()}


class Crate:
    """One crate's JSON: its public paths, and its types as Rust source."""

    def __init__(self, file: str, names: dict[str, str], internal: dict[str, "Crate"]) -> None:
        document = json.loads(pathlib.Path(file).read_bytes())
        if document["format_version"] != FORMAT_VERSION:
            raise unknown({"format_version": document["format_version"]})
        self.index = {int(key): item for key, item in document["index"].items()}
        self.definitions = {int(key): entry for key, entry in document["paths"].items()}
        self.names = names  # From definition to public path, for all crates of the release.
        self.self_type = "Self"
        self.exports: dict[int, list[str]] = {}
        self.internal = internal  # By name.
        self.root: int = document["root"]
        self.crate_name: str = self.index[self.root]["name"]

    def export(self, key: int, path: str, glob: bool = False) -> None:
        item, definition = self.index.get(key), self.definitions[key]
        if item is not None and hidden(item):
            return
        if item is None and (other := self.internal.get(definition["path"][0])):
            (there,) = (key for key, entry in other.definitions.items() if entry == definition | {"crate_id": 0})
            other.export(there, path, glob)
            return
        is_module = definition["kind"] == "module"
        if (glob and not is_module) or (item is None and is_module):
            raise unknown({"re-export": definition})
        if not glob:
            self.exports.setdefault(key, []).append(path)
        if item is not None and not is_module:
            self.names.setdefault("::".join(definition["path"]), path)
        for child in self.public(item["inner"]["module"]["items"] if item and is_module else []):
            if use := child["inner"].get("use"):
                self.export(use["id"], path if use["is_glob"] else f"{path}::{use['name']}", use["is_glob"])
            else:
                self.export(child["id"], f"{path}::{child['name']}")

    def public(self, keys: Iterable[int], visibility: str = "public") -> list[Json]:
        """Variants, their fields and the items of traits have the visibility `default`."""
        items = (self.index[key] for key in keys)
        return [item for item in items if item["visibility"] == visibility and not hidden(item)]

    def name(self, key: int) -> str:
        if key not in self.definitions:  # Declared in a function.
            return "_"
        path = "::".join(self.definitions[key]["path"])
        if path.startswith("portolan_"):
            return self.names.get(path, "_")
        return next((re.sub(f"^(?:{old})", new, path) for old, new in FOREIGN_PATHS if re.match(old, path)), path)

    def path(self, path: Json, bindings: Iterable[str] = ()) -> str:
        name = self.name(path["id"])
        if name == "std::sync::atomic::Atomic":  # Only its aliases, such as `AtomicU64`, are stable.
            return name + self.arguments(path["args"]).strip("<>").capitalize()
        return name if name == "_" else name + self.arguments(path["args"], bindings)

    def arguments(self, value: Json, bindings: Iterable[str] = ()) -> str:
        match value or {"angle_bracketed": {"args": [], "constraints": []}}:
            case {"angle_bracketed": {"args": arguments, "constraints": constraints}}:
                parts = [*map(self.rust, arguments), *map(self.rust, constraints), *bindings]
                return f"<{', '.join(parts)}>" if parts else ""
            case {"parenthesized": {"inputs": inputs, "output": output}}:
                return f"({listed(map(self.rust, inputs))}) -> {self.rust(output)}"
        raise unknown(value)

    def rust(self, value: Json) -> str:
        """A type, generic argument, bound or `where` predicate."""
        match value:
            case None:
                return "()"
            case {"generic": "Self"}:
                return self.self_type
            case {"generic": text} | {"primitive": text} | {"lifetime": text} | {"outlives": text} | {"param": text}:
                return str(text)
            case {"type": inner}:
                return self.rust(inner)
            case {"resolved_path": path}:
                return self.path(path)
            case {"tuple": parts}:
                return f"({listed(map(self.rust, parts))})"
            case {"slice": inner}:
                return f"[{self.rust(inner)}]"
            case {"array": {"type": inner, "len": length}} if length.isalnum():
                return f"[{self.rust(inner)}; {length}]"
            case {"borrowed_ref": {"lifetime": lifetime, "is_mutable": mutable, "type": inner}}:
                return f"&{lifetime or ''} {'mut ' * mutable}({self.rust(inner)})"
            case {"impl_trait": bounds}:
                return f"impl {self.bounds(bounds)}"
            case {"dyn_trait": {"traits": traits, "lifetime": lifetime}}:
                return f"dyn {self.bounds(traits)}" + (f" + {lifetime}" if lifetime else "")
            case {"function_pointer": {"sig": sig, "generic_params": [], "header": {"is_unsafe": False, "abi": "Rust"}}}:
                return f"fn({listed(self.rust(type_) for _, type_ in sig['inputs'])}) -> {self.rust(sig['output'])}"
            case {"qualified_path": {"name": name, "args": arguments, "self_type": owner, "trait": trait}}:
                # For the short form `T::Name`, the JSON omits the trait's arguments.
                short = not trait["path"] and owner.get("generic", "Self") != "Self"
                prefix = self.rust(owner) if short else f"<{self.rust(owner)} as {self.path(trait)}>"
                return f"{prefix}::{name}{self.arguments(arguments)}"
            case {"name": name, "args": None, "binding": {"equality": term}}:
                return f"{name} = {self.rust(term)}"
            case {"name": name, "args": None, "binding": {"constraint": bounds}}:
                return f"{name}: {self.bounds(bounds)}"
            case {"trait_bound": {"modifier": "none" | "maybe" as modifier} as bound}:
                return ("?" if modifier == "maybe" else "") + self.rust(bound)
            case {"trait": trait, "generic_params": params}:
                return (f"for<{listed(param['name'] for param in params)}> " if params else "") + self.path(trait)
            case {"use": captured}:
                return f"use<{listed(map(self.rust, captured))}>"
            case {"bound_predicate": {"type": inner, "bounds": bounds, "generic_params": []}}:
                return f"{self.rust(inner)}: {self.bounds(bounds)}"
            case {"lifetime_predicate": {"lifetime": lifetime, "outlives": outlives}}:
                return f"{lifetime}: {' + '.join(outlives)}"
        raise unknown(value)

    def bounds(self, bounds: Json) -> str:
        return " + ".join(map(self.rust, bounds))

    def generics(self, *scopes: Json) -> tuple[list[str], list[str]]:
        """The parameters' names and all their predicates. An `impl Trait` argument has no name."""
        names, predicates = [], []
        for param in (param for scope in scopes for param in scope["params"]):
            match param["kind"]:
                case {"type": {"is_synthetic": True}}:
                    continue
                case {"type": {"bounds": bounds}}:
                    bound = self.bounds(bounds)
                case {"lifetime": {"outlives": outlives}}:
                    bound = " + ".join(outlives)
                case {"const": {"type": type_, "default": None}}:
                    names.append(f"const {param['name']}: {self.rust(type_)}")
                    continue
                case _:
                    raise unknown(param)
            names.append(param["name"])
            predicates += [f"{param['name']}: {bound}"] if bound else []
        predicates += [self.rust(predicate) for scope in scopes for predicate in scope["where_predicates"]]
        return sorted(names, key=lambda name: name[0] != "'"), predicates

    def fn(self, scopes: list[Json], inputs: Iterable[str], output: str, body: str, name: str = "check") -> str:
        """A function whose arguments are a0, a1 and so on."""
        names, predicates = self.generics(*scopes)
        arguments = [type_ if type_.startswith("self:") else f"a{i}: {type_}" for i, type_ in enumerate(inputs)]
        inferred = "".join(f"let {argument} = any(); " for argument in arguments if UNNAMED.search(argument))
        named = listed(argument for argument in arguments if not UNNAMED.search(argument))
        output = UNNAMED.sub("impl Sized", output)
        return f"fn {name}<{listed(names)}>({named}) -> {output} where {listed(predicates)}{{ {inferred}{body} }}"


def scope(name: str, bounds: Json = None) -> Json:
    """The generics that declare one lifetime or type."""
    kind: Json = {"lifetime": {"outlives": []}} if name[0] == "'" else {"type": {"bounds": bounds or []}}
    return {"params": [{"name": name, "kind": kind}], "where_predicates": []}


def associated_types(crate: Crate, items: list[Json]) -> dict[str, Json]:
    """By name, with the parameters if there are any."""
    types = {item["name"]: item["inner"]["assoc_type"] for item in items if "assoc_type" in item["inner"]}
    return {f"{name}<{listed(crate.generics(inner['generics'])[0])}>".removesuffix("<>"): inner for name, inner in types.items()}


def check_value(crate: Crate, item: Json, path: str, scopes: list[Json]) -> Iterator[str]:
    """A constant or a function, whether free or associated."""
    kind, inner = tagged(item["inner"])
    if kind in ("constant", "assoc_const"):
        type_ = crate.rust(with_lifetime(inner["type"], "'static"))
        yield "const " + crate.fn(scopes, [], f"({type_},)", f"let r = ({path},); r")
        return
    if kind != "function" or inner["header"]["is_unsafe"] or inner["header"]["abi"] != "Rust":
        raise unknown(item["inner"])
    inputs, output = [type_ for _, type_ in inner["sig"]["inputs"]], inner["sig"]["output"]
    scopes = [*scopes, inner["generics"]]
    # A free function has no `self` from which to infer the result's lifetimes.
    if inputs and inner["sig"]["inputs"][0][0] == "self":
        if (receiver := with_lifetime(inputs[0], "'this")) != inputs[0]:
            inputs[0], output = receiver, with_lifetime(output, "'this")
            scopes.append(scope("'this"))
        elif lifetime := inputs[0].get("borrowed_ref", {}).get("lifetime"):
            output = with_lifetime(output, lifetime)
    types, result = [crate.rust(type_) for type_ in inputs], crate.rust(output)
    if explicit := [name for name in crate.generics(inner["generics"])[0] if name[0] != "'"]:
        path += f"::<{listed(explicit)}>"
    arguments = listed(f"a{i}" for i in range(len(inputs)))
    call, is_async = f"call({path}, a)", inner["header"]["is_async"]
    if is_async and path not in NOT_SEND and not any("type" in param["kind"] for each in scopes for param in each["params"]):
        call = f"send({call})"
    helper = "fn call<{0}R>(_: impl FnOnce({0}) -> R, _: ({0})) -> R {{ loop {{}} }}".format(arguments.upper())
    body = f"{helper} let a = ({arguments}); let r = ({call}{'.await' * is_async},); r"
    yield "async " * is_async + crate.fn(scopes, types, f"({result},)", body)
    if inner["header"]["is_const"]:
        yield "const " + crate.fn(scopes, types, result, f"{path}({arguments})")


def check_fields(crate: Crate, item: Json, path: str, owner: Json, owner_type: str) -> Iterator[str]:
    """The pattern and the literal of a struct or a variant."""
    kind, inner = tagged(item["inner"])
    keys: list[int]
    match inner["kind"]:
        case "unit" | "plain":
            keys, literal = [], path
        case {"tuple": keys}:
            literal = f"{path}({listed(f'a{i}' for i in range(len(keys)))})"
        case {"plain": {"fields": keys}} | {"struct": {"fields": keys}}:
            literal = ""
        case _:
            raise unknown(inner)
    fields = crate.public(keys, "public" if kind == "struct" else "default")
    types = [crate.rust(field["inner"]["struct_field"]) for field in fields]
    # Fields are moved out where that was possible, so that a new `Drop` is noticed.
    traits = (crate.index[key]["inner"]["impl"]["trait"] for key in owner["impls"])
    mode = "ref " * any(trait and trait["path"] == "Drop" for trait in traits)
    names = [field["name"] if field["name"].isdigit() else f"r#{field['name']}" for field in fields]
    pattern = listed(f"{name}: {mode}f{i}" for i, name in enumerate(names))
    found = listed(f"type_of(&{'*' * bool(mode)}f{i})" for i in range(len(fields)))
    body = f"let {path} {{ {pattern}.. }} = a0 else {{ loop {{}} }}; let r = ({found}); r"
    yield crate.fn([owner["generics"]], [owner_type], f"({listed(f'Is<{type_}>' for type_ in types)})", body)
    # The fields of a struct without a public path can be read all the same.
    for field, name, type_ in zip(fields, names, types):
        for key in map(int, re.findall(r"'id': (\d+)", str(field["inner"]))):
            if crate.name(key) == "_" and not hidden(crate.index[key]):
                for part in crate.public(crate.index[key]["inner"]["struct"]["kind"]["plain"]["fields"]):
                    body = f"fn inside<T>(_: &{UNNAMED.sub('T', type_)}) -> T {{ any() }} "
                    body += f"let r = (inside(&a0.{name}).r#{part['name']},); r"
                    yield crate.fn([owner["generics"]], [owner_type], f"({crate.rust(part['inner']['struct_field'])},)", body)
    if len(fields) == len(keys) and "non_exhaustive" not in item["attrs"]:
        literal = literal or f"{path} {{ {listed(f'{name}: a{i}' for i, name in enumerate(names))}}}"
        yield crate.fn([owner["generics"]], [*types, f"Is<{owner_type}>"], owner_type, literal)


def check_type(crate: Crate, item: Json, path: str) -> Iterator[str]:
    kind, inner = tagged(item["inner"])
    scopes, params = [inner["generics"]], inner["generics"]["params"]
    crate.self_type = type_ = f"{path}<{listed(param['name'] for param in params)}>"
    defaults = [param["kind"].get("type", {}).get("default") for param in params]
    if any(defaults):
        required = [param for param, default in zip(params, defaults) if not default]
        short = listed(param["name"] for param in required)
        full = short + listed(crate.rust(default) for default in defaults if default)
        yield crate.fn([{"params": required, "where_predicates": []}], [f"Is<{path}<{short}>>"], f"Is<{path}<{full}>>", "a0")
    if kind == "type_alias":
        yield crate.fn(scopes, [f"Is<{type_}>"], f"Is<{crate.rust(inner['type'])}>", "a0")
    elif kind == "struct":
        yield from check_fields(crate, item, path, inner, type_)
    else:
        variants = crate.public(inner["variants"], "default")
        for variant in variants:
            yield from check_fields(crate, variant, f"{path}::{variant['name']}", inner, type_)
        if all(variant["inner"]["variant"]["kind"] == "plain" for variant in variants):
            value = -1
            for variant in map(crate.index.__getitem__, inner["variants"]):
                value = int((variant["inner"]["variant"]["discriminant"] or {"value": value + 1})["value"])
                if variant in variants:
                    yield f"assert!({path}::{variant['name']} as i128 == {value});"
        if len(variants) == len(inner["variants"]) and "non_exhaustive" not in item["attrs"]:
            arms = listed(f"{path}::{variant['name']} {{ .. }} => ()" for variant in variants)
            yield crate.fn(scopes, [type_], "()", f"match a0 {{ {arms}}}")


def check_impl(crate: Crate, impl: Json) -> Iterator[str]:
    trait, scopes = impl["trait"], [impl["generics"]]
    # A blanket impl is listed again under each type that it covers.
    if impl["blanket_impl"] or impl["is_negative"] or (trait and trait["path"].split("::")[-1] in UNSTABLE_TRAITS):
        return
    if (header := with_lifetime([impl["for"], trait], "'header")) != [impl["for"], trait]:
        scopes.append(scope("'header"))
    crate.self_type = type_ = crate.rust(header[0])
    trait = header[1]
    if UNNAMED.search(type_) or (trait and UNNAMED.search(crate.path(trait))):
        return
    if trait:
        types = associated_types(crate, crate.public(impl["items"], "default"))
        bound = crate.path(trait, (f"{name} = {crate.rust(inner['type'])}" for name, inner in types.items()))
        scopes += [inner["generics"] for inner in types.values()]
        yield crate.fn(scopes, [f"Is<{type_}>"], f"Is<impl ?Sized + {bound}>", "a0")
    else:
        for item in crate.public(impl["items"]):
            yield from check_value(crate, item, f"<{type_}>::r#{item['name']}", scopes)


def check_trait(crate: Crate, item: Json, path: str) -> Iterator[str]:
    trait = item["inner"]["trait"]
    if any(trait["generics"].values()) or trait["is_unsafe"]:
        raise unknown(trait)
    members = crate.public(trait["items"], "default")
    types = associated_types(crate, members)
    methods = [member for member in members if "assoc_type" not in member["inner"]]

    # What a caller relies on.
    crate.self_type = "This"
    this = [scope("This", [{"trait": {"id": item["id"], "args": None}, "generic_params": []}])]
    for type_, inner in {"This": trait, **{f"This::{name}": inner for name, inner in types.items()}}.items():
        bounded = f"Is<(This, impl Sized + {crate.bounds(inner['bounds'])})>"
        yield crate.fn([*this, inner["generics"]], [f"Is<(This, {type_})>"], bounded, "a0")
    for method in methods:
        yield from check_value(crate, method, f"<This as {path}>::r#{method['name']}", this)
    if trait["is_dyn_compatible"]:
        yield crate.fn([*map(scope, types)], [f"&dyn {path}<{listed(f'{name} = {name}' for name in types)}>"], "()", "")

    # What an implementer writes, with and without the provided methods. A blanket impl leaves nothing to write.
    if any("generic" in crate.index[key]["inner"]["impl"]["for"] for key in trait["implementations"]):
        return
    crate.self_type = "Self"
    params = listed(["This", *types])
    predicates = listed(f"{name}: {crate.bounds(inner['bounds'])}" for name, inner in {"Self": trait, **types}.items())
    for provided in (False, True):
        body = [f"type {name} = {name};" for name in types]
        for method in methods:
            function = method["inner"]["function"]
            if provided or not function["has_body"]:
                inputs = ["self: " * (name == "self") + crate.rust(type_) for name, type_ in function["sig"]["inputs"]]
                output = crate.rust(function["sig"]["output"])
                if UNNAMED.search(listed([*inputs, output])):  # No user can write this method.
                    return
                text = crate.fn([function["generics"]], inputs, output, "loop {}", method["name"])
                body.append("async " * function["header"]["is_async"] + text)
        yield f"struct User<{params}>({params}); impl<{params}> {path} for User<{params}> where {predicates}{{ {' '.join(body)} }}"


def check_crate(crate: Crate) -> Iterator[str]:
    for key, paths in crate.exports.items():
        item = crate.index.get(key)
        kind = tagged(item["inner"])[0] if item else "foreign"
        first = paths[0] if item else crate.name(key)
        for path in paths:
            yield f"use {path} as _;"
            if path != first:
                # Two globs may import one name only if it is the same item.
                globs = f"mod a {{ pub use {first} as Same; }} mod b {{ pub use {path} as Same; }} use a::*; use b::*;"
                yield f"mod same {{ {globs} use self::Same as _; }}"
        if kind in ("struct", "enum", "type_alias"):
            yield from check_type(crate, item, first)
        elif kind == "trait":
            yield from check_trait(crate, item, first)
        elif kind not in ("module", "foreign"):
            yield from check_value(crate, item, first, [])
    for _, item in sorted(crate.index.items()):
        if "impl" in item["inner"] and not hidden(item):
            yield from check_impl(crate, item["inner"]["impl"])


def main() -> None:
    parser = argparse.ArgumentParser(usage=__doc__)
    parser.add_argument("public", nargs="+")
    parser.add_argument("--internal", nargs="*", default=[])
    files = parser.parse_args()
    gc.disable()  # It would scan the large documents over and over.
    names: dict[str, str] = {}
    internal: dict[str, Crate] = {}
    crates = [Crate(file, names, internal) for file in files.public + files.internal]
    internal.update((crate.crate_name, crate) for crate in crates[len(files.public):])
    for crate in crates[: len(files.public)]:
        crate.export(crate.root, crate.crate_name)
    print(PRELUDE)
    for crate in crates:
        for check in check_crate(crate):
            print(f"const _: () = {{ {check} }};")


if __name__ == "__main__":
    main()
