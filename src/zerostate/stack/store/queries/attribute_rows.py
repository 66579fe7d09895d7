"""Span attributes as rows, whose cost depends on the number of values instead of keys."""

from collections.abc import Collection, Mapping
from dataclasses import dataclass
from typing import Any, Final, Protocol, runtime_checkable

import pyarrow as pa
from sqlglot import exp

from zerostate.stack.store.queries.backend import Columns, Selection
from zerostate.stack.store.queries.planner import TraceLevelSelection
from zerostate.stack.store.queries.tables import table_rows

KEY: Final = "attribute_key"
TEXT: Final = "attribute_text"
NUMBER: Final = "attribute_number"
"""The columns of an attribute's row: its key, and its value as in `points.label_columns`."""

SPAN_COLUMNS: Final = ("trace_id", "span_id", "kind", "start_ns", "duration_ns")
"""The columns that identify a span, and distinguish it from its unfinished copies."""


@dataclass(frozen=True, slots=True)
class KeyCounts:
    """Upper bounds on the number of selected spans, and of those with each span attribute."""

    spans: int
    by_key: Mapping[str, int]


class AttributeRows(Protocol):
    """The span attributes of a selection. The keys to read must be among `key_counts`."""

    def key_counts(self) -> KeyCounts:
        """Return the frequency of each key. The first call scans the spans."""

    def attribute_rows(
        self, keys: Collection[str], statement: exp.Query, columns: Columns
    ) -> list[tuple[Any, ...]]:
        """Like `Selection.rows`, with a row in `SPANS` for each of `keys` that a span has."""


@runtime_checkable
class BackendAttributeRows(AttributeRows, Protocol):
    def attribute_table(self, keys: Collection[str]) -> pa.Table:
        """Return `SPAN_COLUMNS`, `KEY`, `TEXT` and `NUMBER`, once for each span and key."""


def as_attribute_rows(spans: Selection) -> AttributeRows | None:
    """Return the attributes of `spans` as rows, if the backend supports that."""
    if isinstance(spans, BackendAttributeRows):
        return spans
    if isinstance(spans, TraceLevelSelection) and isinstance(
        spans.candidates, BackendAttributeRows
    ):
        return _TraceLevelRows(spans, spans.candidates)
    return None


@dataclass(frozen=True, slots=True)
class _TraceLevelRows:
    selection: TraceLevelSelection
    candidates: BackendAttributeRows

    def key_counts(self) -> KeyCounts:
        return self.candidates.key_counts()

    def attribute_rows(
        self, keys: Collection[str], statement: exp.Query, columns: Columns
    ) -> list[tuple[Any, ...]]:
        attributes = self.candidates.attribute_table(keys)
        spans = self.selection.selected(columns)
        # The sources may use different variants of a type, which Arrow does not join.
        types = {
            field.name: field.type for field in (*attributes.schema, *spans.schema)
        }
        schema = pa.schema([(name, types[name]) for name in attributes.column_names])
        joined = attributes.cast(schema).join(
            spans, list(SPAN_COLUMNS), join_type="inner", use_threads=False
        )
        return table_rows(joined, statement)
