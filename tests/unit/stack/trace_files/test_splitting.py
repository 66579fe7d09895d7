"""A large document is decoded in parts, with the same result."""

import io
import json
import tracemalloc
from dataclasses import replace

import pytest

from kit.stack.spans import batch, of_service, span
from zerostate.errors import TraceFileError
from zerostate.stack.api.jaeger.json_model import trace_to_jaeger
from zerostate.stack.otlp import resource_spans_to_json
from zerostate.stack.store import traces_of
from zerostate.stack.trace_files import read_trace_file, reading, splitting

_PART_BYTES = 2_000


def _sent(count):
    """Return one trace, whose services have far more spans than fit into a part."""
    return batch(
        *(
            of_service(
                name, *(span(1, 2 * n + odd, f"größe {n}") for n in range(1, count))
            )
            for odd, name in enumerate(("shop", "bank"))
        )
    )


def _zipkin(number, **fields):
    return {"traceId": "a" * 32, "id": f"{number:016x}"} | fields


def _files(count):
    sent = _sent(count)
    otlp = resource_spans_to_json(sent.resource_spans)
    (jaeger,) = map(trace_to_jaeger, traces_of(sent))
    zipkin = [_zipkin(n, name="get", timestamp=n, duration=1) for n in range(1, count)]
    late_tags = [_zipkin(n, tags={"late": "yes"}) for n in range(1, count)]
    documents = {
        "OTLP": otlp,
        "OTLP in an envelope": {"result": otlp},
        "a list of requests": [otlp, {"batches": otlp["resourceSpans"]}],
        "Jaeger": {"data": [jaeger], "total": 0},
        "Zipkin, with late parts": zipkin + late_tags,
        "Zipkin, with malformed spans": [
            each for z in zipkin for each in (z, "x" * 99)
        ],
    }
    return {
        **{name: json.dumps(each).encode() for name, each in documents.items()},
        "indented, in UTF-16": json.dumps(otlp, indent=1).encode("utf-16"),
        "protobuf": sent.payload,
    }


_FILES = _files(300)


def _use_small_parts(monkeypatch, part_bytes=_PART_BYTES):
    monkeypatch.setattr(splitting, "PART_BYTES", part_bytes)
    monkeypatch.setattr(reading, "PART_BYTES", part_bytes)


def _read(content):
    """Return the spans, the number of skipped ones, and the size of the largest portion."""
    portions = list(read_trace_file(io.BytesIO(content)))
    spans = [
        (portion.format, resource.resource, scope.scope, each)
        for portion in portions
        for resource in portion.batch.resource_spans
        for scope in resource.scope_spans
        for each in scope.spans
    ]
    return (
        sorted(spans, key=lambda each: each[-1].span_id),
        sum(portion.left_out for portion in portions),
        max(portion.batch.span_count for portion in portions),
    )


@pytest.mark.parametrize("name", _FILES)
def test_parts_have_the_spans_of_the_whole(name, monkeypatch):
    *whole, whole_size = _read(_FILES[name])
    _use_small_parts(monkeypatch)

    *divided, part_size = _read(_FILES[name])

    assert divided == whole
    assert part_size < whole_size / 5


def test_json_that_is_not_standard_is_read_whole(monkeypatch):
    content = _FILES["OTLP"].replace(b"shop", b"sh\nop")
    whole = _read(content)
    _use_small_parts(monkeypatch)

    assert _read(content) == whole


def test_a_span_is_never_divided(monkeypatch):
    tags = {f"key {n}": "value" for n in range(_PART_BYTES)}
    content = json.dumps([_zipkin(1, timestamp=1, duration=1, tags=tags)]).encode()
    _use_small_parts(monkeypatch)

    ((*_, only),), _, _ = _read(content)

    assert dict(only.attributes) == tags


def test_an_integer_with_too_many_digits_is_an_error_of_the_file(monkeypatch):
    _use_small_parts(monkeypatch)

    with pytest.raises(TraceFileError, match="invalid JSON"):
        _read(b'{"data": [' + b"1" * 10_000 + b"]}")


def test_large_shared_members_are_not_repeated_often(monkeypatch):
    _use_small_parts(monkeypatch)
    text = json.dumps({"processes": "p" * 50_000, "spans": [{"n": 1}] * 20_000})

    parts = splitting.split_document(splitting.large_document(text))

    assert sum(map(len, parts)) < 3 * len(text)


def test_memory_is_a_small_multiple_of_the_text(monkeypatch):
    content = _files(3_000)["OTLP"]
    _use_small_parts(monkeypatch, 20_000)
    tracemalloc.start()
    try:
        count = sum(p.batch.span_count for p in read_trace_file(io.BytesIO(content)))
        _, peak_bytes = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()

    assert count == 2 * 2_999
    assert peak_bytes < 5 * len(content)


def test_entries_of_a_zipkin_span_may_spell_its_id_differently(monkeypatch):
    spans = [_zipkin(n, name="get", timestamp=n, duration=1) for n in range(1, 300)]
    late = [_zipkin(n, id=f"{n:X}", tags={"late": "yes"}) for n in range(1, 300)]
    content = json.dumps(spans + late).encode()
    whole = _read(content)[:2]
    _use_small_parts(monkeypatch)
    assert _read(content)[:2] == whole


def test_protobuf_parts_keep_their_scopes(monkeypatch):
    group = of_service("shop", *(span(1, n) for n in range(1, 300)))
    (only,) = group.scope_spans
    scopes = tuple(
        replace(
            only, scope=replace(only.scope, name=f"lib {n}"), spans=only.spans[n::3]
        )
        for n in range(3)
    )
    content = batch(replace(group, scope_spans=scopes)).payload
    whole = _read(content)[:2]
    _use_small_parts(monkeypatch)
    assert _read(content)[:2] == whole


def test_spans_under_two_names_of_a_field_are_read_once(monkeypatch):
    groups = [of_service("shop", span(1, n)) for n in range(1, 300)]
    [resource, *others] = resource_spans_to_json(groups)["resourceSpans"]
    resource["scopeSpans"] += [each["scopeSpans"][0] for each in others]
    resource["instrumentationLibrarySpans"] = [
        {"instrumentationLibrary": each["scope"], "spans": each["spans"]}
        for each in resource["scopeSpans"]
    ]
    content = json.dumps({"resourceSpans": [resource]}).encode()
    _use_small_parts(monkeypatch)

    portions = read_trace_file(io.BytesIO(content))

    assert sum(each.batch.span_count for each in portions) == len(groups)


def test_a_large_resource_does_not_multiply_the_size_of_protobuf(monkeypatch):
    spans = (span(1, n, "x" * 200) for n in range(1, 300))
    group = of_service("shop", *spans, resource=(("key", "v" * 50_000),))
    content = batch(group).payload
    _use_small_parts(monkeypatch)

    portions = read_trace_file(io.BytesIO(content))

    assert sum(len(each.batch.payload) for each in portions) < 2 * len(content)
