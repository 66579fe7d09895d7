"""Detection of attributes that are redundant with a span selection."""

from collections.abc import Callable, Iterator
from typing import Final

from zerostate.stack.analysis.attribute_comparison import Counts
from zerostate.stack.traceql.syntax import Attribute, Binary, Expression, Field, Unary

_OUTCOME_PREFIXES: Final = ("status", "error", "exception", "otel.status")
"""Prefixes of failure attributes. Selecting by any of them makes the others redundant."""
_OUTCOME_SUFFIXES: Final = ("status_code", "status_text", "statusMessage")

_EPHEMERAL: Final = frozenset(
    (
        "service.instance.id",
        "container.id",
        "k8s.pod.uid",
        "faas.instance",
        "process.pid",
        "process.parent_pid",
        "process.creation.time",
        "thread.id",
        "thread.name",
        "client.port",
        "source.port",
        "network.peer.port",
        "network.local.port",
        "net.peer.port",
        "net.sock.peer.port",
    )
)
"""Attributes that change with every restart, thread or connection."""


def redundancy_test(
    condition: Expression | None, selected: Counts, others: Counts
) -> Callable[[str], bool]:
    """Return a predicate for the scoped attribute names that are redundant with `condition`."""
    fields = set(field_names(condition))
    is_by_outcome = any(map(_is_outcome, fields))

    def separates_resources(label: str) -> bool:
        values = selected.values.get(label, {}).keys()
        return label.startswith("resource.") and values.isdisjoint(
            others.values.get(label, {})
        )

    # Two deployments differ in every pod name and image tag.
    is_by_resource = any(
        label in selected.values and separates_resources(label)
        for label in (f"resource.{name}" for name in fields)
    )

    def is_redundant(label: str) -> bool:
        scope, dot, rest = label.partition(".")
        name = rest if dot and scope in ("span", "resource") else label
        return (
            name in fields
            or name in _EPHEMERAL
            or (is_by_outcome and _is_outcome(name))
            or (is_by_resource and separates_resources(label))
        )

    return is_redundant


def field_names(condition: Expression | None) -> Iterator[str]:
    """Yield the unscoped names of the fields that a condition references."""
    match condition:
        case Attribute(name=name):
            yield name
        case Field():
            yield str(condition)
        case Unary(operand=operand):
            yield from field_names(operand)
        case Binary(left=left, right=right):
            yield from field_names(left)
            yield from field_names(right)


def _is_outcome(name: str) -> bool:
    return name.startswith(_OUTCOME_PREFIXES) or name.endswith(_OUTCOME_SUFFIXES)
