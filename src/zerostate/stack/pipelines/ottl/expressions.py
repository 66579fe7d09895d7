"""Compiler from OTTL syntax trees to functions of one item."""

import inspect
from collections.abc import Callable, Mapping, Sequence
from typing import Final, TypeAlias, final

from zerostate.stack.otlp.attribute_changes import PipelineSignal
from zerostate.stack.patterns import compile_pattern
from zerostate.stack.pipelines.ottl.contexts import Context, Item, resolve_path
from zerostate.stack.pipelines.ottl.converters import CONVERTERS
from zerostate.stack.pipelines.ottl.globs import compile_glob
from zerostate.stack.pipelines.ottl.syntax import COMPARISONS, Node
from zerostate.stack.pipelines.ottl.values import (
    EvaluationError,
    Value,
    compare,
    expect,
    storable,
)

Getter: TypeAlias = Callable[[Item], Value]
Setter: TypeAlias = Callable[[Item, Value], None]

_CHOICES: Final = {
    "mode": ("key", "value"),
    "strategy": ("insert", "update", "upsert"),
    "to_case": ("lower", "upper"),
}
"""Parameters that take one of a few string constants."""


@final
class Compiler:
    """Compiler for one context. Its methods raise `QuerySyntaxError`."""

    def __init__(self, signal: PipelineSignal, context: Context) -> None:
        self._signal: Final = signal
        self._context: Final = context

    def predicate(self, node: Node) -> Callable[[Item], bool]:
        get = self.getter(node)
        return lambda item: get(item) is True

    def getter(self, node: Node) -> Getter:
        match node.kind:
            case "constant":
                return lambda _: node.value
            case "path":
                owner, _, field = resolve_path(node, self._signal, self._context)
                return self._indexed(
                    lambda item: field.get(item.owner(owner)), node.children
                )
            case "index":
                return self._indexed(self.getter(node.children[0]), node.children[1:])
            case "call":
                return self._call(node)
            case "operator":
                return self._operator(node)
        return self._collection(node)

    def setter(self, node: Node) -> Setter:
        """Return a function that stores a copy of a value, creating missing maps."""
        if node.kind != "path":
            raise node.error("expected a path such as attributes")
        owner, _, field = resolve_path(node, self._signal, self._context)
        set_field, keys = field.set, list(map(self.getter, node.children))
        if set_field is None:
            raise node.error(f"{node.name} is read-only")

        def set_(item: Item, value: Value) -> None:
            target, value = item.owner(owner), storable(value, len(keys))
            if keys:
                value = _with_key(field.get(target), [key(item) for key in keys], value)
            set_field(target, value)

        return set_

    def arguments(
        self, call: Node, functions: Mapping[str, Callable[..., Value]]
    ) -> dict[str, Node]:
        """Return the arguments of a call to one of `functions`, by parameter name."""
        if call.name not in functions:
            supported = ", ".join(functions)
            raise call.error(f"{call.name}() is not supported; supported: {supported}")
        signature = inspect.signature(functions[call.name])
        nodes = call.children
        try:
            bound = signature.bind(
                *(node for node in nodes if node.kind != "named"),
                **{
                    node.name: node.children[0]
                    for node in nodes
                    if node.kind == "named"
                },
            )
        except TypeError as error:
            names = signature.parameters
            raise call.error(
                f"{call.name}() takes {len(names)} arguments: {', '.join(names)}"
            ) from error
        return dict(bound.arguments)

    def argument(self, call: Node, name: str, node: Node) -> Getter:
        value = node.value
        if name == "pattern":
            if not isinstance(value, str):
                raise node.error(f"{call.name}(): expected a pattern in double quotes")
            is_glob = call.name in {"replace_match", "replace_all_matches"}
            try:
                pattern = compile_glob(value) if is_glob else compile_pattern(value)
            except ValueError as error:
                kind = "glob pattern" if is_glob else "regular expression"
                raise call.error(f"{call.name}(): Invalid {kind}: {error}") from error
            return lambda _: pattern
        if name == "function":
            if node.kind != "path" or node.name not in CONVERTERS:
                raise node.error(f"{call.name}(): expected a converter such as SHA256")
            self.arguments(Node("call", node.start, node.name, (node,)), CONVERTERS)
            return lambda _: CONVERTERS[node.name]
        if name in _CHOICES and value not in _CHOICES[name]:
            raise node.error(f"{call.name}(): expected {' or '.join(_CHOICES[name])}")
        if name == "limit" and not (type(value) is int and value >= 0):
            raise node.error(f"{call.name}(): expected a non-negative integer")
        return self.getter(node)

    def _call(self, call: Node) -> Getter:
        if call.name == "IsRootSpan" and self._context in {"span", "spanevent"}:
            return lambda item: not any(item.owner("span").message.parent_span_id)
        arguments = [
            self.argument(call, name, node)
            for name, node in self.arguments(call, CONVERTERS).items()
        ]
        function = CONVERTERS[call.name]
        return lambda item: function(*[argument(item) for argument in arguments])

    def _collection(self, node: Node) -> Getter:
        if node.kind == "list":
            members = list(map(self.getter, node.children))
            return lambda item: [member(item) for member in members]
        entries = {
            entry.name: self.getter(entry.children[0]) for entry in node.children
        }
        return lambda item: {key: get(item) for key, get in entries.items()}

    def _indexed(self, get: Getter, nodes: Sequence[Node]) -> Getter:
        keys = list(map(self.getter, nodes))

        def indexed(item: Item) -> Value:
            value = get(item)
            for key in keys:
                if value is None:
                    break
                value = _member(value, key(item))
            return value

        return indexed if keys else get

    def _operator(self, node: Node) -> Getter:
        operator = node.name
        if operator in {"and", "or", "not"}:
            parts = list(map(self.predicate, node.children))
            combine = all if operator == "and" else any
            is_negated = operator == "not"
            return lambda item: combine(part(item) for part in parts) != is_negated
        left, right = map(self.getter, node.children)
        apply = compare if operator in COMPARISONS else _calculate
        return lambda item: apply(operator, left(item), right(item))


def _member(container: Value, key: Value) -> Value:
    if isinstance(container, list):
        if not 0 <= expect(key, int) < len(container):
            raise EvaluationError("index is out of bounds")
        return container[key]
    return expect(container, dict).get(expect(key, str))


def _with_key(container: Value, keys: Sequence[Value], value: Value) -> Value:
    if not keys:
        return value
    container = {} if container is None else container
    container[keys[0]] = _with_key(_member(container, keys[0]), keys[1:], value)
    return container


def _calculate(operator: str, left: Value, right: Value) -> Value:
    if operator == "+" and type(left) is type(right) is str:
        return left + right
    if not {type(left), type(right)} <= {int, float}:
        raise EvaluationError(f"{operator} requires numbers")
    if operator != "/":
        return {"+": left + right, "-": left - right, "*": left * right}[operator]
    if not right:
        raise EvaluationError("division by zero")
    if type(left) is type(right) is int:
        # Go truncates towards zero, whereas Python rounds down.
        return abs(left) // abs(right) * (-1 if (left < 0) != (right < 0) else 1)
    return left / right
