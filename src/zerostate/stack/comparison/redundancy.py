"""Detection of attributes that are redundant with a span selection, and of its scope."""

from collections.abc import Callable, Iterator
from typing import Final

from zerostate.stack.comparison.attribute_comparison import ValueCounts
from zerostate.stack.traceql.syntax import Attribute, Expression, Intrinsic, operands
from zerostate.stack.traceql.tree import fields_in, join
from zerostate.trace_analysis.reading.origin import ORIGIN_KEYS
from zerostate.trace_analysis.reading.service_names import (
    ENVIRONMENT_KEYS,
    NAMESPACE_KEY,
)
from zerostate.trace_analysis.reading.tables.conventions import (
    EPHEMERAL,
    ROUTE,
    is_outcome,
)

_SERVICE: Final = frozenset(("service.name", NAMESPACE_KEY, *ENVIRONMENT_KEYS))
_IDENTITY: Final = _SERVICE | {"name", "kind", *ROUTE}
"""Fields that identify a service or an operation."""

_INSTANCE_KEYS: Final = ORIGIN_KEYS["instance"]
"""These differ between two time ranges anyway, but name a faulty replica within one."""

_STORED: Final = {
    Intrinsic.OUTCOME: "status",
    Intrinsic.WORK_OUTCOME: "status",
    Intrinsic.WORK_KIND: "kind",
    Intrinsic.WORK_NAME: "name",
}


def scopes(condition: Expression | None) -> Iterator[tuple[Expression, Expression]]:
    """Yield splits of a conjunction into a scope and the rest, narrowest scope first.

    The baseline must satisfy the scope too, or the comparison only describes the scope.
    """
    terms = list(operands(condition, "&&"))
    fields = list(map(field_names, terms))
    context = [
        not any(name == "duration" or is_outcome(name) for name in names)
        for names in fields
    ]
    identity = [names <= _IDENTITY for names in fields]
    for mask in dict.fromkeys((tuple(context), tuple(identity))):
        scope = [term for term, shared in zip(terms, mask, strict=True) if shared]
        rest = [term for term, shared in zip(terms, mask, strict=True) if not shared]
        if scope and rest:
            yield join("&&", scope), join("&&", rest)


def selects_only_services(condition: Expression | None) -> bool:
    """Return whether `condition` refers to nothing but the identity of services."""
    fields = field_names(condition)
    return "service.name" in fields and fields <= _SERVICE


def redundancy_test(
    condition: Expression | None, selected: ValueCounts, others: ValueCounts
) -> Callable[[str], bool]:
    """Return a predicate for the scoped attribute names that are redundant with `condition`."""
    fields = field_names(condition)
    is_by_outcome = any(map(is_outcome, fields))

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
            or (name in EPHEMERAL and not (condition and name in _INSTANCE_KEYS))
            or (is_by_outcome and is_outcome(name))
            or (is_by_resource and label.startswith("instrumentation:"))
            or (is_by_resource and separates_resources(label))
        )

    return is_redundant


def field_names(condition: Expression | None) -> set[str]:
    """Return the unscoped names of the fields that a condition references, or infers from."""
    return {
        each.name
        if isinstance(each, Attribute)
        else _STORED.get(each.intrinsic, str(each))
        for each in fields_in(condition)
    }
