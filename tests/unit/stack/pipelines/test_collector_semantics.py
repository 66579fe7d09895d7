"""Behaviour of references, processors and the file exporter in edge cases."""

import asyncio
import hashlib
import resource
import signal

import pytest

from kit.stack.processors import items_in, processed, varied_request
from zerostate.errors import StoreUnavailableError
from zerostate.stack.pipelines.config.references import ReferenceExpander
from zerostate.stack.pipelines.dropped_spans import DroppedSpans
from zerostate.stack.pipelines.exporters.file import (
    FileExporter,
    FileSettings,
    RotationSettings,
)
from zerostate.stack.pipelines.ottl.globs import compile_glob
from zerostate.stack.pipelines.span_batch import SpanBatch
from zerostate.stack.pipelines.stats import ExporterStats


def run(tmp_path, name, settings, kind="traces"):
    body = varied_request(kind, 3)
    return asyncio.run(processed(name, settings, kind, body, tmp_path / "out"))


def transformed(tmp_path, *statements):
    return run(tmp_path, "transform", {"trace_statements": list(statements)})


@pytest.mark.parametrize(
    ("text", "expanded"),
    [
        ("${env:NONE:-${env:A}}", "a"),
        ("${env:${env:NAME}}", "a"),
        ("${INDIRECT}", "a!"),
        ("${PASSWORD}", "p$$${x}"),
        ("$${A} $$${A} {${A}} ${A", "${A} $a {a} ${A"),
        ("${yaml:[1, 2]}", "[1, 2]"),
    ],
)
def test_references_expand_innermost_first(text, expanded) -> None:
    environ = {"A": "a", "NAME": "A", "INDIRECT": "${env:A}!", "PASSWORD": "p$$${x}"}
    assert ReferenceExpander(environ).expand(text) == expanded


@pytest.mark.parametrize(
    ("glob", "match", "mismatch"),
    [
        ("/a/*/b", "/a/1/2/b", "/a/1/b/"),
        ("a.?", "a.é", "abc"),
        ("{x,y[!0-9]},}", "ya,}", "y1,}"),
        (r"\*[*^]", "*^", "a^"),
    ],
)
def test_glob_matches_the_whole_string(glob, match, mismatch) -> None:
    pattern = compile_glob(glob)
    assert pattern.search(match.encode())
    assert not pattern.search(mismatch.encode())


@pytest.mark.parametrize(
    "statement",
    [
        'set(span.name, span.attributes["http.route"])',
        'set(span.attributes["url"], Int(span.attributes["url"]))',
    ],
)
def test_statement_with_unusable_value_leaves_the_span(statement, tmp_path) -> None:
    assert transformed(tmp_path, statement) == transformed(tmp_path)


def test_converter_argument_does_not_select_the_span_context(tmp_path) -> None:
    statement = 'replace_pattern(resource.attributes["zone"], ".+", "$$0", SHA256)'
    zone = transformed(tmp_path, statement)[0]["resource"]["attributes"]["zone"]
    assert zone == {"stringValue": hashlib.sha256(b"a").hexdigest()}


def test_empty_match_does_not_split_a_character(tmp_path) -> None:
    statements = 'set(span.name, "aé")', 'replace_pattern(span.name, "x*", "-")'
    assert transformed(tmp_path, *statements)[0]["name"] == "-a-é-"


def test_filter_keeps_span_for_which_negated_condition_fails(tmp_path) -> None:
    conditions = ['not HasPrefix(span.attributes["http.route"], "/api")']
    assert len(run(tmp_path, "filter", {"trace_conditions": conditions})) == 6


def test_filter_skips_conditions_for_items_that_already_match(tmp_path) -> None:
    conditions = ["IsMap(log.body)", 'Substring(log.body, 0, 1) == "{"']
    settings = {"error_mode": "propagate", "log_conditions": conditions}
    assert len(run(tmp_path, "filter", settings, "logs")) == 2


def test_filter_matches_structured_bodies_as_json(tmp_path) -> None:
    settings = {"logs": {"exclude": {"match_type": "regexp", "bodies": ['"pin":1']}}}
    assert len(run(tmp_path, "filter", settings, "logs")) == 4


def test_convert_leaves_number_that_exceeds_64_bits(tmp_path) -> None:
    actions = [
        {"key": "n", "value": "9" * 20, "action": "upsert"},
        {"key": "n", "converted_type": "int", "action": "convert"},
    ]
    span = run(tmp_path, "attributes", {"actions": actions})[0]
    assert span["attributes"]["n"] == {"stringValue": "9" * 20}


def exporter_of(settings):
    return FileExporter(settings, ExporterStats("file", DroppedSpans(), "traces"))


async def close(exporter):
    task = asyncio.create_task(exporter.run())
    await asyncio.sleep(0)
    task.cancel()
    await asyncio.wait([task])


def test_file_exporter_rejects_request_that_fits_only_in_part(tmp_path) -> None:
    path, (spans, _) = tmp_path / "out", SpanBatch.decode(varied_request("traces", 3))

    async def export():
        exporter = exporter_of(FileSettings(str(path), format="proto"))
        await exporter.consume(spans)
        limits = resource.getrlimit(resource.RLIMIT_FSIZE)
        assert signal.getsignal(signal.SIGXFSZ) == signal.SIG_IGN
        resource.setrlimit(resource.RLIMIT_FSIZE, (path.stat().st_size + 9, limits[1]))
        try:
            for _ in range(2):
                with pytest.raises(StoreUnavailableError):
                    await exporter.consume(spans)
        finally:
            resource.setrlimit(resource.RLIMIT_FSIZE, limits)
            await exporter.consume(spans)
            await close(exporter)

    asyncio.run(export())
    assert len(items_in(path, "traces")) == 12


def test_file_exporter_rotates_after_its_file_was_deleted(tmp_path) -> None:
    path, (spans, _) = tmp_path / "out", SpanBatch.decode(varied_request("traces", 3))
    path.write_bytes(bytes(1 << 20))

    async def export():
        exporter = exporter_of(FileSettings(str(path), RotationSettings(1), "proto"))
        path.unlink()
        await exporter.consume(spans)
        await close(exporter)

    asyncio.run(export())
    assert len(items_in(path, "traces")) == 6
