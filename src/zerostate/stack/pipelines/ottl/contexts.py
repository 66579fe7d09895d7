"""OTTL contexts: the items of a request, and the paths that read and write their fields."""

from collections.abc import Callable, Iterable, Iterator, Mapping
from dataclasses import dataclass
from operator import attrgetter
from typing import Final, Literal, TypeAlias, final

from zerostate.stack.otlp import SpanKind
from zerostate.stack.otlp.attribute_changes import PipelineSignal
from zerostate.stack.pipelines.ottl.syntax import Node
from zerostate.stack.pipelines.ottl.values import (
    EvaluationError,
    Value,
    as_string,
    expect,
    read_map,
    read_value,
    write_map,
    write_value,
)

Context: TypeAlias = Literal["resource", "scope", "span", "spanevent", "log"]

CONTEXTS: Final[Mapping[PipelineSignal, tuple[Context, ...]]] = {
    "traces": ("resource", "scope", "span", "spanevent"),
    "logs": ("resource", "scope", "log"),
}
"""The contexts of each signal, outermost first. Each can access the preceding ones."""

_ALIASES: Final = {"instrumentation_scope": "scope"}
_KIND_NAMES: Final = {int(kind): kind.name.title() for kind in SpanKind}


@final
class Item:
    """A resource, scope, span, event or log record, with its decoded maps.

    Attributes:
        decoded: The ``attributes``, ``body`` and ``cache`` values that were accessed.
        is_edited: Whether `save` has to write `decoded` back to the message.
    """

    __slots__ = ("context", "decoded", "is_edited", "message", "parent")

    def __init__(self, context: Context, message: Value, parent: "Item | None") -> None:
        self.context: Final = context
        self.message: Final = message
        self.parent: Final = parent
        self.decoded: Final[dict[str, Value]] = {}
        self.is_edited = False

    def owner(self, context: Context) -> "Item":
        item = self
        while item.context != context and item.parent:
            item = item.parent
        return item

    def load(self, name: str) -> Value:
        if name not in self.decoded:
            if name == "body":
                self.decoded[name] = read_value(self.message.body)
            else:
                pairs = self.message.attributes if name == "attributes" else ()
                self.decoded[name] = read_map(pairs)
        return self.decoded[name]

    def save(self) -> None:
        if self.is_edited and "attributes" in self.decoded:
            write_map(self.message.attributes, self.decoded["attributes"])
        if self.is_edited and "body" in self.decoded:
            self.message.ClearField("body")
            write_value(self.message.body, self.decoded["body"])


def items_of(
    request: Value, signal: PipelineSignal, context: Context
) -> Iterator[Item]:
    """Yield the items of a parsed export request, saving each one's edits afterwards."""
    is_logs = signal == "logs"
    for group in request.resource_logs if is_logs else request.resource_spans:
        resource = Item("resource", group.resource, None)
        if context == "resource":
            yield resource
        else:
            for block in group.scope_logs if is_logs else group.scope_spans:
                scope = Item("scope", block.scope, resource)
                if context == "scope":
                    yield scope
                else:
                    messages = block.log_records if is_logs else block.spans
                    yield from _records(messages, scope, context)
                scope.save()
        resource.save()


def _records(
    messages: Iterable[Value], scope: Item, context: Context
) -> Iterator[Item]:
    for message in messages:
        record = Item("log" if context == "log" else "span", message, scope)
        if context == "spanevent":
            yield from events_of(record)
        else:
            yield record
        record.save()


def events_of(span: Item) -> Iterator[Item]:
    for message in span.message.events:
        event = Item("spanevent", message, span)
        yield event
        event.save()


@dataclass(frozen=True, slots=True)
class Field:
    """Accessors of a path. `set` is None if the path is read-only."""

    get: Callable[[Item], Value]
    set: Callable[[Item, Value], None] | None = None


def _scalar(path: str, kind: type) -> Field:
    parent, _, name = f"message.{path}".rpartition(".")
    parent_of = attrgetter(parent)

    def set_(item: Item, value: Value) -> None:
        try:
            setattr(parent_of(item), name, expect(value, kind))
        except ValueError as error:
            raise EvaluationError(f"{path}: value is out of range") from error

    return Field(attrgetter(f"message.{path}"), set_)


def _decoded(name: str) -> Field:
    def set_(item: Item, value: Value) -> None:
        if name != "body":
            value = {} if value is None else expect(value, dict)
        item.decoded[name] = value
        item.is_edited |= name != "cache"

    return Field(lambda item: item.load(name), set_)


def _ids(*, is_writable: bool = False, **sizes: int) -> dict[str, Field]:
    def accessors(name: str, size: int) -> Iterator[tuple[str, Field]]:
        def get(item: Item) -> bytes:
            return getattr(item.message, name) or bytes(size)

        def set_(item: Item, value: Value) -> None:
            if len(expect(value, bytes)) != size:
                raise EvaluationError(f"{name}: expected {size} bytes")
            setattr(item.message, name, value if any(value) else b"")

        def set_text(item: Item, value: Value) -> None:
            try:
                set_(item, bytes.fromhex(expect(value, str)))
            except ValueError as error:
                raise EvaluationError(f"{name}: expected hexadecimal digits") from error

        yield name, Field(get, set_ if is_writable else None)
        yield (
            f"{name}.string",
            Field(lambda item: get(item).hex(), set_text if is_writable else None),
        )

    return dict(pair for entry in sizes.items() for pair in accessors(*entry))


def _times(*names: str) -> dict[str, Field]:
    return {
        path: _scalar(f"{name}_unix_nano", int)
        for name in names
        for path in (name, f"{name}_unix_nano")
    }


_BODY: Final = _decoded("body")
_COMMON: Final = {
    "attributes": _decoded("attributes"),
    "cache": _decoded("cache"),
    "dropped_attributes_count": _scalar("dropped_attributes_count", int),
}

_FIELDS: Final[Mapping[Context, Mapping[str, Field]]] = {
    "resource": _COMMON,
    "scope": {
        **_COMMON,
        "name": _scalar("name", str),
        "version": _scalar("version", str),
    },
    "span": {
        **_COMMON,
        "name": _scalar("name", str),
        "kind": _scalar("kind", int),
        "kind.string": Field(lambda item: _KIND_NAMES.get(item.message.kind, "")),
        "status.code": _scalar("status.code", int),
        "status.message": _scalar("status.message", str),
        "trace_state": _scalar("trace_state", str),
        "flags": _scalar("flags", int),
        "dropped_events_count": _scalar("dropped_events_count", int),
        "dropped_links_count": _scalar("dropped_links_count", int),
        **_times("start_time", "end_time"),
        **_ids(trace_id=16, span_id=8, parent_span_id=8),
    },
    "spanevent": {**_COMMON, "name": _scalar("name", str), **_times("time")},
    "log": {
        **_COMMON,
        "body": _BODY,
        "body.string": Field(lambda item: as_string(item.load("body")), _BODY.set),
        "severity_number": _scalar("severity_number", int),
        "severity_text": _scalar("severity_text", str),
        "event_name": _scalar("event_name", str),
        "flags": _scalar("flags", int),
        **_times("time", "observed_time"),
        **_ids(trace_id=16, span_id=8, is_writable=True),
    },
}


def split_path(path: str, signal: PipelineSignal) -> tuple[Context | None, str]:
    """Split a path into its context prefix, if it has one, and the field name."""
    first, _, rest = path.partition(".")
    for context in CONTEXTS[signal]:
        if rest and _ALIASES.get(first, first) == context:
            return context, rest
    return None, path


def infer_context(trees: Iterable[Node], signal: PipelineSignal) -> Context:
    """Return the innermost context that the paths name; the span or log for bare paths."""
    contexts = CONTEXTS[signal]
    default: Context = "log" if signal == "logs" else "span"
    named = [
        split_path(node.name, signal)[0] or default
        for tree in trees
        for node in tree.walk()
        # A capitalised path is a converter that is passed as an argument.
        if (node.kind == "path" and node.name[0].islower()) or node.name == "IsRootSpan"
    ]
    return max(named, key=contexts.index, default=default)


def resolve_path(
    path: Node, signal: PipelineSignal, context: Context
) -> tuple[Context, str, Field]:
    """Return the context, name and accessors of a path, or raise `QuerySyntaxError`."""
    prefix, name = split_path(path.name, signal)
    owner, contexts = prefix or context, CONTEXTS[signal]
    if contexts.index(owner) > contexts.index(context):
        raise path.error(f"{path.name} is not available in the {context} context")
    if name not in _FIELDS[owner]:
        supported = ", ".join(_FIELDS[owner])
        raise path.error(f"{path.name} is not supported; supported: {supported}")
    if path.children and name not in {"attributes", "cache", "body"}:
        raise path.error(f"{path.name} has no keys")
    for key in path.children[:1] if name != "body" else ():
        if key.kind == "constant" and not isinstance(key.value, str):
            raise key.error("expected a key in double quotes")
    return owner, name, _FIELDS[owner][name]
