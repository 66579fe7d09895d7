"""Each processor produces the same output as the Collector's from the same input."""

import asyncio
import time

import httpx
import pytest

from interop.collector_process import CollectorProcess
from interop.collector_program import collector_program
from kit.processes.held_ports import held_ports
from kit.stack.processors import items_in, processed, varied_request
from zerostate.stack.pipelines.components import KINDS

pytestmark = pytest.mark.collector

COUNT = 150

ACTIONS = [
    {"key": "user.email", "action": "hash"},
    {"key": "zone", "value": "b", "action": "upsert"},
    {"key": "list", "value": [1, "a"], "action": "insert"},
    {"key": "copy", "from_attribute": "n", "action": "insert"},
    {"key": "url", "pattern": "^/users/(?P<id>[0-9]+)", "action": "extract"},
    {"key": "ratio", "converted_type": "string", "action": "convert"},
    {"key": "id", "converted_type": "int", "action": "convert"},
    {"key": "url", "pattern": "^/(?P<root>u)(?P<none>x)?", "action": "extract"},
    {"pattern": "^ta", "action": "delete"},
]
SPAN_STATEMENTS = [
    'set(span.name, Concat([span.name, span.attributes["ratio"], span.kind.string], " "))',
    "set(span.status.code, STATUS_CODE_OK) where span.status.code == STATUS_CODE_UNSET",
    'set(span.attributes["ms"], (span.end_time_unix_nano - span.start_time_unix_nano) / 1000000)',
    'set(span.attributes["missing"], span.attributes["none"])',
    'set(span.attributes["nested"]["a"]["b"], {"c": [1, 2.5, true]})',
    'set(span.attributes["first"], Split(span.attributes["url"], "/")[1])',
    'set(span.attributes["id"], span.trace_id.string) where IsRootSpan()',
    'set(span.attributes["text"], String(span.attributes["tags"]))',
    'set(span.attributes["size"], Len(span.attributes["url"]) + Int("2"))',
    'set(span.attributes["part"], ToUpperCase(Substring(span.name, 4, 2)))',
    'set(span.name, span.attributes["n"])',
    'set(resource.attributes["last"], span.attributes["n"])',
    'replace_pattern(span.attributes["url"], "/users/(?P<id>\\\\d+)", "/u/$${id}-$$1/$$1x")',
    'replace_pattern(span.attributes["user.email"], "^([^@]+)", "$$1", SHA256, "h:%s")',
    'replace_pattern(span.attributes["first"], "s*", "-")',
    'replace_all_patterns(span.attributes, "key", "^user\\\\.", "u.")',
    'delete_key(span.attributes, "ratio") where span.attributes["n"] > 5',
    'delete_matching_keys(span.attributes, "^sampling")',
]
EDGE_STATEMENTS = [
    'set(span.name, span.attributes["none"])',
    'set(span.attributes["user.email"], Int(span.attributes["user.email"]))',
    'set(span.attributes["hash"], FNV(TrimPrefix(span.attributes["url"], "/users")))',
    'set(span.attributes["ms"], Milliseconds(span.end_time - span.start_time))',
    'set(span.attributes["s"], Seconds(span.end_time - span.start_time) * .5)',
    'set(span.attributes["keys"], Keys(span.attributes["nested"]))',
    'set(span.attributes["any"], Coalesce([span.attributes["none"], UnixMilli(span.end_time)]))',
    'append(span.attributes["tags"], values=[IsEmpty(span.attributes["n"]), ToUpperCase("ßé")])',
    'replace_match(span.name, "GET /{0,[2-9]}", "other")',
    'replace_all_matches(span.attributes, "/users/1?/*", "teen", SHA1, "h:%s")',
    'replace_pattern(span.attributes["url"], "x*", "-")',
]
CACHE_GROUPS = [
    {"statements": ['replace_pattern(resource.attributes["zone"], ".+", "$$0", SHA1)']},
    {
        "shared_cache": True,
        "statements": ['set(span.cache["n"], span.attributes["n"])'],
    },
    {
        "shared_cache": True,
        "statements": ['set(span.attributes["m"], span.cache["n"])'],
    },
]
LOG_STATEMENTS = [
    f'set(log.trace_id.string, "{"ab" * 16}")',
    'merge_maps(log.cache, ParseJSON(log.body), "upsert") where IsString(log.body)',
    'set(log.severity_text, log.cache["level"]) where log.cache["level"] != nil',
    'merge_maps(log.attributes, log.cache, "insert")',
    'replace_pattern(log.body, "password=\\\\S+", "password=***")',
    'delete_key(log.body, "pin") where IsMap(log.body)',
    'set(log.attributes["m"], ExtractPatterns(log.attributes["url"], "token=(?P<t>.*)"))',
    "set(log.severity_number, SEVERITY_NUMBER_INFO) where log.severity_number == 0",
]
GROUPS = [
    {"context": "resource", "statements": ['keep_keys(attributes, ["service.name"])']},
    {"context": "scope", "statements": ['set(version, "2")']},
    {"context": "spanevent", "statements": ["truncate_all(attributes, 4)"]},
    {
        "context": "span",
        "conditions": ['name == "GET /1"', "kind == SPAN_KIND_CLIENT"],
        "statements": [
            "truncate_all(attributes, 10)",
            'limit(attributes, 3, ["tags"])',
        ],
    },
    {"statements": ['keep_matching_keys(span.attributes, "^(url|n|tags)$$")']},
]
POLICIES = [
    {"name": "a", "type": "status_code", "status_code": {"status_codes": ["ERROR"]}},
    {"name": "b", "type": "latency", "latency": {"threshold_ms": 14_000}},
    {
        "name": "c",
        "type": "numeric_attribute",
        "numeric_attribute": {"key": "n", "min_value": 3, "max_value": 9},
    },
    {
        "name": "d",
        "type": "ottl_condition",
        "ottl_condition": {
            "spanevent": ['name == "retry" and span.attributes["n"] == 30']
        },
    },
]
SAMPLERS = [
    {"sampling_percentage": 33.3, "mode": "hash_seed"},
    {"sampling_percentage": 10, "hash_seed": 22, "fail_closed": False},
    {"sampling_percentage": 100, "mode": "hash_seed"},
    {"sampling_percentage": 0, "mode": "proportional"},
    {"sampling_percentage": 33.3, "mode": "proportional"},
    {"sampling_percentage": 4.7, "mode": "proportional", "sampling_precision": 14},
    {"sampling_percentage": 66.6, "mode": "equalizing", "fail_closed": False},
    {"sampling_percentage": 99.9, "mode": "equalizing", "sampling_precision": 1},
]
BY_RECORD = {
    "attribute_source": "record",
    "from_attribute": "url",
    "sampling_priority": "n",
}

CASES = [
    *(
        (signal, name, settings)
        for signal in ("traces", "logs")
        for name, settings in (
            ("attributes", {"actions": ACTIONS}),
            ("resource", {"attributes": ACTIONS}),
            ("memory_limiter", {"check_interval": "1s", "limit_percentage": 99}),
            ("batch", None),
            *(("probabilistic_sampler", sampler) for sampler in SAMPLERS),
        )
    ),
    ("logs", "probabilistic_sampler", {"sampling_percentage": 30}),
    ("logs", "probabilistic_sampler", {"sampling_percentage": 30, **BY_RECORD}),
    ("traces", "transform", {"trace_statements": SPAN_STATEMENTS}),
    ("traces", "transform", {"trace_statements": GROUPS}),
    ("traces", "transform", {"trace_statements": EDGE_STATEMENTS}),
    ("traces", "transform", {"trace_statements": CACHE_GROUPS}),
    (
        "traces",
        "filter",
        {
            "trace_conditions": [
                'not HasPrefix(span.attributes["sampling.priority"], "1")'
            ]
        },
    ),
    (
        "logs",
        "filter",
        {"logs": {"exclude": {"match_type": "regexp", "bodies": ["pin"]}}},
    ),
    ("logs", "transform", {"log_statements": LOG_STATEMENTS}),
    (
        "traces",
        "filter",
        {
            "traces": {
                "span": [
                    'IsMatch(attributes["ratio"], "^[0-9]$$")',
                    'end_time - start_time > Duration("9s")',
                ],
                "spanevent": ['name == "retry"'],
            }
        },
    ),
    (
        "traces",
        "filter",
        {
            "trace_conditions": [
                'resource.attributes["service.name"] == "pay"',
                "span.kind == 2",
            ]
        },
    ),
    (
        "traces",
        "filter",
        {"spans": {"exclude": {"match_type": "regexp", "span_names": ["1"]}}},
    ),
    ("logs", "filter", {"logs": {"log_record": ['IsMatch(body, "pin|login")']}}),
    (
        "logs",
        "filter",
        {
            "logs": {
                "include": {"severity_number": {"min": "WARN", "match_undefined": True}}
            }
        },
    ),
    (
        "traces",
        "redaction",
        {
            "allow_all_keys": True,
            "blocked_key_patterns": ["email"],
            "blocked_values": ["token=.*"],
            "summary": "silent",
        },
    ),
    ("traces", "tail_sampling", {"decision_wait": "1s", "policies": POLICIES}),
]


@pytest.fixture(scope="module")
def outputs(tmp_path_factory):
    """Run every case through one Collector, and return the directory of its output."""
    directory = tmp_path_factory.mktemp("collector")
    file = {
        "receivers": {},
        "processors": {},
        "exporters": {},
        "service": {"pipelines": {}},
    }
    with held_ports(len(CASES) + 1) as ports:
        for index, (signal, name, settings) in enumerate(CASES):
            stages = {
                "receivers": (
                    "otlp",
                    {"protocols": {"http": {"endpoint": f"127.0.0.1:{ports[index]}"}}},
                ),
                "processors": (name, settings),
                "exporters": (
                    "file",
                    {"path": f"{directory}/{index}", "format": "proto"},
                ),
            }
            pipeline = file["service"]["pipelines"][f"{signal}/{index}"] = {}
            for stage, (kind, value) in stages.items():
                file[stage][f"{kind}/{index}"] = value
                pipeline[stage] = [f"{kind}/{index}"]
        with (
            CollectorProcess(
                collector_program(), file, ports[-1], directory
            ) as collector,
            # The Collector serves its metrics before its receivers listen.
            httpx.Client(
                trust_env=False, timeout=60, transport=httpx.HTTPTransport(retries=5)
            ) as client,
        ):
            for port, (signal, _, _) in zip(ports, CASES, strict=False):
                client.post(
                    f"http://127.0.0.1:{port}/v1/{signal}",
                    content=varied_request(signal, COUNT),
                    headers={"content-type": "application/x-protobuf"},
                ).raise_for_status()
            deadline = time.monotonic() + 60
            sampled = directory / str(len(CASES) - 1)
            while not sampled.stat().st_size and time.monotonic() < deadline:
                time.sleep(0.1)  # polls another process
            collector.end()
    return directory


@pytest.mark.parametrize(
    "index", range(len(CASES)), ids=lambda index: "{}-{}".format(*CASES[index])
)
def test_processor_output_equals_collector_output(index, outputs, tmp_path) -> None:
    signal, name, settings = CASES[index]
    body = varied_request(signal, COUNT)
    ours = asyncio.run(processed(name, settings, signal, body, tmp_path / "out"))
    theirs = items_in(outputs / str(index), signal)

    assert theirs or settings["sampling_percentage"] == 0
    assert [item["spanId"] for item in ours] == [item["spanId"] for item in theirs]
    for our_item, their_item in zip(ours, theirs, strict=True):
        assert our_item == their_item


def test_every_processor_in_the_collector_build_is_compared() -> None:
    # Leaving the cloud SDKs out of resource detection needs a version that requires Go 1.26.9.
    omitted = {"resourcedetection", "resource_detection"}
    assert KINDS["processors"].keys() - {name for _, name, _ in CASES} == omitted
