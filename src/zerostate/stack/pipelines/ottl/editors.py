"""OTTL editors: the functions that statements call to modify an item.

Each function takes the current value of its target and returns the new one.
"""

import re
from collections.abc import Callable, Mapping
from typing import Final

from zerostate.stack.patterns import Pattern
from zerostate.stack.pipelines.ottl.contexts import Item
from zerostate.stack.pipelines.ottl.expressions import Compiler
from zerostate.stack.pipelines.ottl.syntax import Node
from zerostate.stack.pipelines.ottl.values import EvaluationError, Value, expect

_GROUP: Final = re.compile(r"\$(?:\$|\{(\w+)\}|(\w+))")
"""A reference to a group in a replacement, in Go's syntax."""

_OMITTED: Final = object()
_CONTINUATION_BYTES: Final = range(0x80, 0xC0)


def compile_statement(
    compiler: Compiler, call: Node, where: Node | None
) -> Callable[[Item], None]:
    """Compile a statement, or raise `QuerySyntaxError`."""
    nodes = compiler.arguments(call, _EDITORS)
    editor, set_ = _EDITORS[call.name], compiler.setter(nodes["target"])
    getters = {
        name: compiler.argument(call, name, node) for name, node in nodes.items()
    }
    if call.name == "set":
        getters["target"] = lambda _: None
    is_selected = compiler.predicate(where) if where else None

    def execute(item: Item) -> None:
        if is_selected is None or is_selected(item):
            arguments = {name: get(item) for name, get in getters.items()}
            value = editor(**arguments)
            if call.name == "set" or value is not arguments["target"]:
                set_(item, value)

    return execute


def _keep(target: Value, is_kept: Callable[[str], object]) -> Value:
    kept = {key: value for key, value in expect(target, dict).items() if is_kept(key)}
    return target if len(kept) == len(target) else kept


def _replace_pattern(
    target: Value,
    pattern: Pattern,
    replacement: Value,
    function: Callable[[str], Value] | None = None,
    replacement_format: Value = "%s",
) -> Value:
    if not isinstance(target, str):
        return target
    expect(replacement, str)
    data = target.encode()
    parts: list[bytes] = []
    end = -1
    for match in pattern.finditer(data):
        # Go skips an empty match that directly follows another match.
        if match.end() == end:
            continue
        # After an empty match, the library advances by a byte instead of a character.
        if match.end() < len(data) and data[match.end()] in _CONTINUATION_BYTES:
            continue
        text = _expand(replacement, pattern, match)
        text = _formatted(text, function, replacement_format)
        parts += data[max(end, 0) : match.start()], text.encode()
        end = match.end()
    return b"".join([*parts, data[end:]]).decode(errors="replace") if parts else target


def _expand(template: str, pattern: Pattern, match: Value) -> str:
    def group(reference: re.Match[str]) -> str:
        if not (name := reference[1] or reference[2]):
            return "$"
        number = int(name) if name.isdecimal() else pattern.groupindex.get(name)
        if number is None or number > pattern.groups:
            return ""
        return str((match.group(number) or b"").decode(errors="replace"))

    return _GROUP.sub(group, template)


def _replace_all_patterns(  # noqa: PLR0917  # OTTL defines the arguments
    target: Value,
    mode: str,
    pattern: Pattern,
    replacement: Value,
    function: Callable[[str], Value] | None = None,
    replacement_format: Value = "%s",
) -> dict[str, Value]:
    def replace(text: Value) -> Value:
        return _replace_pattern(
            text, pattern, replacement, function, replacement_format
        )

    entries = expect(target, dict).items()
    if mode == "key":
        return {replace(key): value for key, value in entries}
    return {key: replace(value) for key, value in entries}


def _replace_match(
    target: Value,
    pattern: Pattern,
    replacement: Value,
    function: Callable[[str], Value] | None = None,
    replacement_format: Value = "%s",
) -> Value:
    if not (isinstance(target, str) and pattern.search(target.encode())):
        return target
    return _formatted(expect(replacement, str), function, replacement_format)


def _replace_all_matches(
    target: Value,
    pattern: Pattern,
    replacement: Value,
    function: Callable[[str], Value] | None = None,
    replacement_format: Value = "%s",
) -> dict[str, Value]:
    return {
        key: _replace_match(value, pattern, replacement, function, replacement_format)
        for key, value in expect(target, dict).items()
    }


def _formatted(
    text: str, function: Callable[[str], Value] | None, template: Value
) -> str:
    if function is None:
        return text
    return str(expect(template, str).replace("%s", expect(function(text), str), 1))


def _append(target: Value, value: Value = _OMITTED, values: Value = _OMITTED) -> Value:
    if isinstance(target, dict):
        raise EvaluationError("cannot append to a map")
    if not isinstance(target, list):
        target = [] if target is None else [target]
    return [
        *target,
        *(() if value is _OMITTED else [value]),
        *(() if values is _OMITTED else expect(values, list)),
    ]


def _truncate_all(
    target: Value,
    limit: int,
    utf8_safe: Value = True,  # noqa: FBT002  # OTTL defines the arguments
    truncation_marker: Value = "",
) -> dict[str, Value]:
    """Truncate strings to `limit` bytes. OTLP requires valid UTF-8, so it is always safe."""
    expect(utf8_safe, bool)
    size = limit - len(expect(truncation_marker, str).encode())
    if size < 0:
        raise EvaluationError("truncation_marker is longer than the limit")
    return {
        key: value.encode()[:size].decode(errors="ignore") + truncation_marker
        if isinstance(value, str) and len(value.encode()) > limit
        else value
        for key, value in expect(target, dict).items()
    }


def _limit(target: Value, limit: int, priority_keys: Value) -> Value:
    expect(priority_keys, list)
    keys = sorted(expect(target, dict), key=lambda key: key not in priority_keys)
    return _keep(target, set(keys[:limit]).__contains__)


def _merge_maps(target: Value, source: Value, strategy: str) -> Value:
    return expect(target, dict) | {
        key: value
        for key, value in expect(source, dict).items()
        if strategy == "upsert" or (key in target) == (strategy == "update")
    }


_EDITORS: Final[Mapping[str, Callable[..., Value]]] = {
    "set": lambda target, value: value,  # noqa: ARG005  # OTTL defines the arguments
    "append": _append,
    "delete_key": lambda target, key: _keep(target, expect(key, str).__ne__),
    "delete_matching_keys": lambda target, pattern: _keep(
        target, lambda key: not pattern.search(key.encode())
    ),
    "keep_keys": lambda target, keys: _keep(target, expect(keys, list).__contains__),
    "keep_matching_keys": lambda target, pattern: _keep(
        target, lambda key: pattern.search(key.encode())
    ),
    "limit": _limit,
    "merge_maps": _merge_maps,
    "replace_all_matches": _replace_all_matches,
    "replace_all_patterns": _replace_all_patterns,
    "replace_match": _replace_match,
    "replace_pattern": _replace_pattern,
    "truncate_all": _truncate_all,
}
