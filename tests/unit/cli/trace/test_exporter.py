"""``zerostate trace export``: formats and round trips."""

import json

import pytest

from kit.stack.cli_client import asked
from kit.stack.spans import batch, of_service, span, trace_id
from zerostate.cli.main import main
from zerostate.cli.options import FileFormat
from zerostate.cli.trace.exporter import TraceWriter, _matching_ids, fetch_trace
from zerostate.errors import OutputError, TraceNotFoundError
from zerostate.stack.trace_files import read_trace_file

_STORED = [
    batch(of_service("shöp", span(n, 1, "page", attributes=(("n", n),)), span(n, 2)))
    for n in (1, 2)
]


def _exported(path, file_format, trace_ids):
    async def export(query):
        with TraceWriter(path, file_format) as writer:
            for item in trace_ids:
                writer.write(await fetch_trace(query, item, file_format))
        return writer.trace_count

    return asked(export, *_STORED)


def _spans(batches):
    return [
        (resource.resource, item)
        for sent in batches
        for resource in sent.resource_spans
        for scope in resource.scope_spans
        for item in scope.spans
    ]


@pytest.mark.parametrize("file_format", FileFormat)
def test_export_round_trips_spans(tmp_path, file_format):
    path = tmp_path / "traces"
    ids = [trace_id(1).hex(), trace_id(2).hex()]

    assert _exported(path, file_format, ids) == 2
    with path.open("rb") as file:
        batches = [item.batch for item in read_trace_file(file)]
    assert _spans(batches) == _spans(_STORED)


def test_jaeger_is_one_document_and_otlp_json_is_line_delimited(tmp_path):
    path = tmp_path / "traces"

    _exported(path, FileFormat.JAEGER, ["1", "2"])
    assert len(json.loads(path.read_text())["data"]) == 2
    _exported(path, FileFormat.OTLP_JSON, ["1", "2"])
    assert [list(json.loads(item)) for item in path.read_text().splitlines()] == [
        ["resourceSpans"],
        ["resourceSpans"],
    ]


def test_missing_trace_does_not_overwrite_file(tmp_path):
    path = tmp_path / "traces"
    path.write_text("earlier")

    for file_format in FileFormat:
        with pytest.raises(TraceNotFoundError, match=r"trace 77.* not found"):
            _exported(path, file_format, ["77"])
    assert path.read_text() == "earlier"


def test_unwritable_output_error_names_path(tmp_path):
    with pytest.raises(OutputError, match=f"{tmp_path}: Is a directory"):
        _exported(tmp_path, FileFormat.OTLP_JSON, ["1"])


@pytest.mark.parametrize(
    ("arguments", "message"),
    [([], "pass trace ids or --query"), (["zz"], "not a trace id")],
)
def test_missing_or_invalid_selection_is_rejected(arguments, message, capsys):
    assert main(["trace", "export", *arguments]) == 2
    assert message in capsys.readouterr().err


@pytest.mark.parametrize(("limit", "count"), [(0, 7), (5, 5), (7, 7), (9, 7)])
def test_query_pages_through_the_traces(monkeypatch, capsys, limit, count):
    monkeypatch.setattr("zerostate.cli.trace.exporter.PAGE_SIZE", 2)
    stored = [batch(of_service("shop", span(n, 1))) for n in range(1, 8)]

    ids = asked(lambda query: _matching_ids(query, "{}", limit), *stored)

    assert len(set(ids)) == len(ids) == count
    assert ("--limit 0 for all" in capsys.readouterr().err) is (count == limit)
