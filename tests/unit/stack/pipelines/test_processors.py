import hashlib
import os
from pathlib import Path

import pytest

from kit.stack.memory_store import MemoryStore
from kit.stack.pipelines import request
from zerostate.errors import ConfigError
from zerostate.stack.otlp import (
    Attributes,
    Event,
    Link,
    Resource,
    Span,
    SpanKind,
    ValueMap,
)
from zerostate.stack.pipelines import Pipelines
from zerostate.stack.pipelines.config.configuration import parse_configuration

CONFIGURATION = """
receivers: {otlp: }
processors:
  tested: SETTINGS
exporters: {zerostate: }
service:
  pipelines:
    traces: {receivers: [otlp], processors: [tested], exporters: [zerostate]}
"""
TRACE_ID = b"\1" * 16


def pipelines(store: MemoryStore, kind: str, settings: str) -> Pipelines:
    text = CONFIGURATION.replace("SETTINGS", settings).replace("tested", kind)
    return Pipelines(parse_configuration(text, Path("c.yaml")).pipelines, store)


async def attributes_after(actions: str, **values: object) -> dict[str, object]:
    store = MemoryStore()
    runtime = pipelines(store, "attributes", f"{{actions: [{actions}]}}")
    attributes: Attributes = tuple(values.items())
    await runtime.write_protobuf(
        request(Span(TRACE_ID, os.urandom(8), attributes=attributes))
    )
    trace = await store.reader.trace(TRACE_ID)
    return dict(trace.spans[0].span.attributes)


@pytest.mark.parametrize(
    ("actions", "expected"),
    [
        ("{key: new, value: 1, action: insert}", {"a": "x", "n": 7, "new": 1}),
        ("{key: a, value: 1, action: insert}", {"a": "x", "n": 7}),
        ("{key: a, value: true, action: update}", {"a": True, "n": 7}),
        ("{key: new, value: 1, action: update}", {"a": "x", "n": 7}),
        ("{key: a, value: '1', action: upsert}", {"a": "1", "n": 7}),
        ("{key: b, from_attribute: a, action: insert}", {"a": "x", "n": 7, "b": "x"}),
        ("{key: b, from_attribute: z, action: insert}", {"a": "x", "n": 7}),
        (
            "{key: b, from_attribute: z, default_value: d, action: insert}",
            {"a": "x", "n": 7, "b": "d"},
        ),
        ("{key: a, action: delete}", {"n": 7}),
        ("{pattern: '^[an]$', action: delete}", {}),
        (
            "{key: a, action: hash}",
            {"a": hashlib.sha256(b"x").hexdigest(), "n": 7},
        ),
        (
            "{key: a, pattern: '(?P<letter>.)', action: extract}",
            {"a": "x", "n": 7, "letter": "x"},
        ),
        ("{pattern: '^[[:lower:]]$', action: delete}", {}),
        (
            r"{key: a, pattern: '(?<l>\pL)', action: extract}",
            {"a": "x", "n": 7, "l": "x"},
        ),
        ("{key: n, converted_type: string, action: convert}", {"a": "x", "n": "7"}),
        ("{key: n, converted_type: double, action: convert}", {"a": "x", "n": 7.0}),
        ("{key: a, converted_type: int, action: convert}", {"a": "x", "n": 7}),
        (
            "{key: b, from_attribute: a, action: insert}, {key: a, action: delete}",
            {"b": "x", "n": 7},
        ),
    ],
)
async def test_attribute_actions_apply_in_order(actions, expected) -> None:
    assert await attributes_after(actions, a="x", n=7) == expected


@pytest.mark.parametrize(
    ("selector", "is_changed"),
    [
        ("include: {match_type: strict, services: [shop]}", True),
        ("include: {match_type: strict, services: [sho]}", False),
        ("include: {match_type: regexp, services: [^sho]}", True),
        ("include: {match_type: regexp, services: ['^[[:alpha:]]+$']}", True),
        ("include: {match_type: strict, span_names: [b, a]}", True),
        ("include: {match_type: strict, span_kinds: [SPAN_KIND_SERVER]}", True),
        ("include: {match_type: strict, span_kinds: [SPAN_KIND_CLIENT]}", False),
        ("include: {match_type: strict, attributes: [{key: n, value: 7}]}", True),
        ("include: {match_type: strict, attributes: [{key: n, value: '7'}]}", False),
        ("include: {match_type: regexp, attributes: [{key: n, value: '7'}]}", True),
        ("include: {match_type: strict, attributes: [{key: n}, {key: z}]}", False),
        ("include: {match_type: strict, resources: [{key: service.name}]}", True),
        ("include: {match_type: strict, libraries: [{name: test}]}", True),
        (
            "include: {match_type: strict, libraries: [{name: test, version: '1'}]}",
            False,
        ),
        ("exclude: {match_type: strict, services: [shop]}", False),
        (
            """include: {match_type: regexp, span_names: [.]},
            exclude: {match_type: strict, span_names: [a], services: [other]}""",
            True,
        ),
    ],
)
async def test_include_and_exclude_select_spans(selector, is_changed) -> None:
    store = MemoryStore()
    settings = f"{{actions: [{{key: n, action: delete}}], {selector}}}"
    runtime = pipelines(store, "attributes", settings)
    span = Span(
        TRACE_ID, os.urandom(8), name="a", kind=SpanKind.SERVER, attributes=(("n", 7),)
    )
    shop = Resource((("service.name", "shop"),))
    await runtime.write_protobuf(request(span, resource=shop))
    trace = await store.reader.trace(TRACE_ID)
    assert (trace.spans[0].span.attributes == ()) == is_changed


@pytest.mark.parametrize("value", [("s",), ValueMap((("k", "s"),)), b"s"])
async def test_hash_empties_arrays_maps_and_bytes(value) -> None:
    assert await attributes_after("{key: a, action: hash}", a=value) == {"a": ""}


async def test_only_delete_and_hash_apply_to_events_and_links() -> None:
    store = MemoryStore()
    actions = "{key: a, action: delete}, {key: b, action: hash}, {key: c, value: 1, action: insert}"
    runtime = pipelines(store, "attributes", f"{{actions: [{actions}]}}")
    secrets = (("a", "x"), ("b", "x"))
    span = Span(
        TRACE_ID,
        os.urandom(8),
        events=(Event(1, "e", secrets),),
        links=(Link(TRACE_ID, b"\2" * 8, attributes=secrets),),
    )
    await runtime.write_protobuf(request(span))
    stored = (await store.reader.trace(TRACE_ID)).spans[0].span
    hashed = (("b", hashlib.sha256(b"x").hexdigest()),)
    assert stored.events[0].attributes == stored.links[0].attributes == hashed
    assert stored.attributes == (("c", 1),)


async def test_filter_drops_spans_matching_any_condition() -> None:
    store = MemoryStore()
    settings = (
        """{traces: {span: ['name == "a"']}, trace_conditions: ['name == "b"']}"""
    )
    runtime = pipelines(store, "filter", settings)
    spans = (Span(TRACE_ID, os.urandom(8), name=name) for name in "abcc")
    accepted = await runtime.write_protobuf(request(*spans))
    trace = await store.reader.trace(TRACE_ID)
    assert [stored.span.name for stored in trace.spans] == ["c", "c"]
    assert accepted.span_count == 4
    assert runtime.accounts[0].sampled_out == {"filter": 2}


@pytest.mark.parametrize(
    ("kind", "settings", "problem"),
    [
        ("filter", "{trace_conditions: ['name = 1']}", "name = 1: column 6: expected"),
        ("filter", "{traces: {spanlink: []}}", "spanlink is not a supported setting"),
        (
            "attributes",
            "{actions: [{key: a, action: insert}]}",
            "default_value is missing",
        ),
        ("attributes", "{actions: [{action: delete}]}", "key is missing"),
        ("attributes", "{actions: [{key: a, action: extract}]}", "a named group"),
        ("attributes", "{}", "actions is missing"),
        (
            "attributes",
            "{actions: [], include: {match_type: regexp, services: ['(']}}",
            "'(' is not a valid RE2 regular expression",
        ),
        (
            "attributes",
            "{actions: [], exclude: {match_type: strict}}",
            "at least one property to match",
        ),
    ],
)
def test_invalid_processor_settings_are_rejected(kind, settings, problem) -> None:
    with pytest.raises(ConfigError) as caught:
        pipelines(MemoryStore(), kind, settings)
    assert problem in str(caught.value)
