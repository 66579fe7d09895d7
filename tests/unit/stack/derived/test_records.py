"""The records of incidents.db store every field, and read what releases have written."""

import gzip
import sqlite3
import zlib
from contextlib import closing
from dataclasses import dataclass, is_dataclass
from enum import Enum
from itertools import count
from types import UnionType
from typing import Literal, Union, get_args, get_origin, get_type_hints, is_typeddict

import msgspec
import pytest

from architecture.repository import ROOT
from zerostate.stack.derived import records
from zerostate.stack.incidents.explanations import _Charted, _Explained
from zerostate.stack.incidents.stored_holds import HoldRecord
from zerostate.stack.incidents.surveys import _Survey
from zerostate.trace_analysis.incidents.detector.records import Change
from zerostate.trace_analysis.incidents.detector.replay import Position
from zerostate.trace_analysis.incidents.lifecycle.rounds import IncidentRecord
from zerostate.trace_analysis.incidents.measure.summaries import CELL
from zerostate.trace_analysis.incidents.shared.facts import Fact, fact
from zerostate.trace_analysis.incidents.shared.templates import TEMPLATES
from zerostate.trace_analysis.sampling.history import RateHistory

CLASSES = {
    "changes": Change,
    "cursors": int,
    "episodes": _Explained,
    "charts": _Charted,
    "holds": HoldRecord,
    "incidents": IncidentRecord,
    "position": Position,
    "surveys": _Survey,
    "witnesses": float,
    "rejections": float,
    "sampling": RateHistory,
}


def example(kind, numbers):  # noqa: PLR0911  # one for each kind of type
    """Return a value in which every field is set, and no two strings or numbers are equal."""
    if kind is Fact:
        nested = fact(
            "place", names=("a", fact("gaps")), count=next(numbers), kind=None
        )
        return fact("timeout", failure=nested, time_s=2.0, is_peak=True, name="b")
    origin, arguments = get_origin(kind), get_args(kind)
    if origin in (Union, UnionType):
        return example(arguments[0], numbers)
    if origin is Literal:
        return arguments[0]
    if origin:
        items = [example(each, numbers) for each in arguments if each is not ...]
        return dict([items]) if origin is dict else origin(items)
    if issubclass(kind, Enum):
        return list(kind)[-1]
    if is_dataclass(kind) or is_typeddict(kind) or issubclass(kind, tuple):
        has_record = kind in records.PARTS or kind in CLASSES.values()
        assert has_record or is_typeddict(kind), f"{kind} needs a record"
        hints = get_type_hints(kind, localns={"Fact": Fact})
        return kind(**{name: example(each, numbers) for name, each in hints.items()})
    return kind(next(numbers))


@pytest.mark.parametrize("name", records.RECORDS)
def test_every_field_of_a_fact_is_stored(name):
    value = example(CLASSES[name], count(2))

    content = records.encode_record(name, value)

    # Unlike equality, this distinguishes a named tuple from a plain one.
    assert repr(records.decode_record(name, content, CLASSES[name])) == repr(value)


def test_field_without_a_record_is_an_error():
    @dataclass
    class Extended(Position):
        extra: int = 0

    with pytest.raises(TypeError, match="extra"):
        records.encode_record("position", Extended())


def layouts():
    """Return the stored names and types of all records, enumerations and arrays."""
    found = {"CELL": [str(CELL.descr)], "MESSAGE": [str(records.STORED_MESSAGE.descr)]}

    def describe(kind):
        if arguments := get_args(kind):
            return f"[{', '.join(map(describe, arguments))}]"
        if kind is ...:
            return "..."
        if issubclass(kind, Enum):
            found[kind.__name__] = [each.value for each in kind]
        elif issubclass(kind, msgspec.Struct) and kind.__name__ not in found:
            found[kind.__name__] = []  # Facts contain facts.
            is_array = kind.__struct_config__.array_like
            found[kind.__name__] = [
                f"{f'{at} ' if is_array else ''}{each.encode_name}: {describe(each.type)}"
                for at, each in enumerate(msgspec.structs.fields(kind))
            ]
        return kind.__name__

    for each in records.RECORDS.values():
        describe(each)
    found["facts"] = sorted(TEMPLATES)
    return found


def test_records_only_extend_the_layout_of_their_format_version():
    path = ROOT / f"tests/data/incident-records-{records.FORMAT_VERSION}.json"
    current = layouts()

    for name, entries in msgspec.json.decode(path.read_bytes()).items():
        assert set(entries) <= set(current[name]), f"{name} needs a migration"


def is_contained(old, new):
    """Return whether a decoded row is unchanged, apart from further fields."""
    if isinstance(old, dict):
        return all(is_contained(each, new[key]) for key, each in old.items())
    if isinstance(old, list):
        return len(old) <= len(new) and all(map(is_contained, old, new))
    if isinstance(old, str) and isinstance(new, dict):
        return old == str(Fact(**new))
    return old == new


@pytest.mark.parametrize("directory", ["incidents", "history"])
def test_released_rows_are_read_and_written_without_loss(directory, tmp_path):
    source = ROOT / "tests/data/released/c0f3b40e" / directory / "incidents.db.gz"
    (tmp_path / "db").write_bytes(gzip.decompress(source.read_bytes()))
    with closing(sqlite3.connect(tmp_path / "db")) as db:
        facts = db.execute("select kind, content from facts").fetchall()
        summaries = db.execute("select content from summaries").fetchall()

    pairs = [
        (
            old,
            records.encode_record(
                name, records.decode_record(name, old, CLASSES[name])
            ),
        )
        for name, old in facts
    ]
    for (old,) in summaries:
        new = records.decode_summary(
            records.encode_summary(records.decode_summary(old))
        )
        fields = [
            list(map(list, new.series)),
            new.cells.tobytes(),
            new.messages.tobytes(),
        ]
        assert fields == msgspec.msgpack.decode(zlib.decompress(old))

    assert {"changes", "episodes"} <= dict(facts).keys()
    for pair in pairs:
        assert is_contained(*(msgspec.msgpack.decode(zlib.decompress(e)) for e in pair))


def test_incident_without_reported_failures_is_read():
    record = IncidentRecord(id="a", start_s=1, end_s=2)
    row = records.unpack(records.encode_record("incidents", record), dict)
    del row["reported_failures"]

    assert (
        records.decode_record("incidents", records.pack(row), IncidentRecord) == record
    )


def test_change_without_counts_of_successes_keeps_the_odds_of_its_alarm():
    content = records.encode_record("changes", example(Change, count(2)))
    row = records.unpack(content, dict)
    del row["unit_weight"], row["updates_share"]

    change = records.decode_record("changes", records.pack(row), Change)

    assert not change.updates_share
