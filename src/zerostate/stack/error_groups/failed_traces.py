"""The choice of the failed traces to diagnose, and the attribution of the others to them."""

from collections.abc import Mapping, Sequence

import numpy as np
import pyarrow as pa

from zerostate.stack.error_groups.failures import (
    HARMLESS,
    OCCURRENCE,
    UNKNOWN,
    Failures,
    Mark,
)
from zerostate.stack.error_groups.signature import Failure, user_hash
from zerostate.stack.store.aggregates.failure_shapes import LEVELS
from zerostate.stack.store.capabilities.window_sample import id_columns
from zerostate.trace_analysis.reading.columns.arrays import encode
from zerostate.trace_analysis.reading.columns.spans import Array


def _ranks(keys: Array) -> Array:
    """Return the number of earlier elements that equal each element."""
    order = np.argsort(keys, kind="stable")
    positions = np.arange(len(keys))
    is_first = np.diff(keys[order], prepend=-1) != 0
    ranks = np.empty(len(keys), np.int64)
    ranks[order] = positions - np.maximum.accumulate(positions * is_first)
    return ranks


def representatives(table: pa.Table, is_known: Array, samples: int) -> Array:
    """Return the rows to diagnose: the newest of each shape, then further samples.

    Shapes take turns with their siblings, so that one with countless variants does
    not displace the others. Rows whose diagnosis is known are preferred as samples.
    """
    by_operation, by_frames, by_message = (table[name].to_numpy() for name in LEVELS)
    ranks = _ranks(by_message)
    newest = np.flatnonzero(ranks == 0)
    variant = _ranks(by_frames[newest])
    distinct = newest[variant == 0]
    further = np.flatnonzero((ranks > 0) & (is_known | (ranks < samples)))
    further = further[np.argsort(~is_known[further], kind="stable")]
    turn = _ranks(by_message[further]) + 1
    stages = (
        (distinct, _ranks(by_operation[distinct])),
        (newest[variant > 0], variant[variant > 0]),
        (further[turn < samples], turn[turn < samples]),
    )
    return np.concatenate(
        [rows[np.argsort(turns, kind="stable")] for rows, turns in stages]
    )


def occurrences(table: pa.Table) -> Array:
    """Convert a table of `failure_shapes.SCHEMA` to rows of `OCCURRENCE` without a cause."""
    rows = np.zeros(len(table), OCCURRENCE)
    for name in {"trace_id", "span_id"}.intersection(table.column_names):
        if len(table):
            words = id_columns(table[name], OCCURRENCE[name].itemsize).T.astype(">u8")
            rows[name] = np.frombuffer(words.tobytes(), OCCURRENCE[name])
    for name in ("first_ns", "last_ns", "weight"):
        rows[name] = table[name].to_numpy()
    rows["start_ns"], rows["shape"] = rows["last_ns"], table[LEVELS[-1]].to_numpy()
    rows["cause"] = UNKNOWN
    if "end_user" in table.column_names:
        users = table["end_user"].combine_chunks().dictionary_encode()
        # The store may leave an id escaped, and its user would then count twice.
        hashes = [
            0 if "\\" in e else user_hash(e) for e in users.dictionary.to_pylist()
        ]
        rows["user"] = np.array(hashes, np.uint64)[users.indices.to_numpy()]
    return rows


def unlisted(failures: Sequence[Failure]) -> Failures:
    """Return diagnosed traces that a truncated search has not listed."""
    rows = np.zeros(len(failures), OCCURRENCE)
    _note_diagnoses(rows, np.arange(len(rows)), failures)
    rows["trace_id"] = np.frombuffer(b"".join(e.trace_id for e in failures), "V16")
    rows["first_ns"] = rows["last_ns"] = rows["start_ns"]
    rows["weight"] = [each.weight for each in failures]
    rows["marks"] = Mark.DIAGNOSED | Mark.UNDERCOUNTED
    return Failures.of(rows, failures)


def _note_diagnoses(rows: Array, at: Array, failures: Sequence[Failure]) -> None:
    span_ids = "".join(each.origin["spanId"].zfill(16) for each in failures)
    rows["span_id"][at] = np.frombuffer(bytes.fromhex(span_ids), "V8")
    rows["start_ns"][at] = np.array([each.start_ns for each in failures], np.uint64)
    rows["cause"][at] = np.arange(len(failures))
    rows["user"][at] = np.array([each.user for each in failures], np.uint64)


def attributed(
    table: pa.Table,
    rows: Array,
    by_row: Mapping[int, Failure | None],
    chosen: Sequence[int],
    *,
    is_truncated: bool,
) -> Failures:
    """Give the `occurrences` of a table the causes of the diagnosed rows of their shape.

    `by_row` has the diagnoses of those among the `chosen` rows that could be loaded.
    """
    failures = {row: failure for row, failure in by_row.items() if failure}
    known, diagnosed = np.array(list(failures), np.int64), list(failures.values())
    by_operation, by_frames, by_message = (table[name].to_numpy() for name in LEVELS)
    causes, marks = rows["cause"], rows["marks"]
    _note_diagnoses(rows, known, diagnosed)
    harmless = [row for row in by_row if row not in failures]
    causes[harmless] = HARMLESS
    marks[list(by_row)] |= int(Mark.DIAGNOSED)
    # Unlike a trace, a record has the same cause as all others of its shape.
    is_inferred = (causes == UNKNOWN) & (marks & int(Mark.LOGGED) == 0)
    marks[np.isin(by_message, by_message[is_inferred])] |= int(Mark.ESTIMATED)
    any_message = np.flatnonzero([each.ignores_message for each in diagnosed])
    groups = encode((each.group_id for each in diagnosed), {})
    for shapes, eligible in (
        (by_message, np.arange(len(known))),
        (by_frames, any_message),
    ):
        ordered = eligible[np.argsort(shapes[known[eligible]], kind="stable")]
        keys, open_rows = shapes[known[ordered]], np.flatnonzero(causes == UNKNOWN)
        first = keys.searchsorted(shapes[open_rows])
        counts = keys.searchsorted(shapes[open_rows], "right") - first
        matched, first, counts = (a[counts > 0] for a in (open_rows, first, counts))
        # The samples of a shape may have different causes, and then share its traces.
        causes[matched] = ordered[first + _ranks(first) % counts]
        is_mixed = (np.diff(keys) == 0) & (np.diff(groups[ordered]) != 0)
        # The user of a trace whose group is a guess must not count.
        rows["user"][matched[np.isin(shapes[matched], keys[1:][is_mixed])]] = 0
    causes[(causes == UNKNOWN) & np.isin(by_message, by_message[harmless])] = HARMLESS
    is_unknown = causes == UNKNOWN
    may_have_more = np.isin(by_operation, by_operation[is_unknown]) | is_truncated
    marks[may_have_more] |= int(Mark.UNDERCOUNTED)
    has_gap = is_truncated or bool(is_unknown[list(chosen)].any())
    found = Failures.of(rows, diagnosed)
    return found._replace(is_truncated=is_truncated, has_gap=has_gap)
