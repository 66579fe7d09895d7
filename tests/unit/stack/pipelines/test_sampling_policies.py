from pathlib import Path

import numpy as np
import pytest

from kit.stack.pipelines import batch
from kit.stack.tail_sampling import read_settings, span, trace_id
from zerostate.errors import ConfigError
from zerostate.stack.otlp import Resource, Span, Status, StatusCode
from zerostate.stack.pipelines.config.configuration import parse_configuration
from zerostate.stack.pipelines.processors.tail_sampling.pending_traces import (
    PendingTraces,
)
from zerostate.stack.pipelines.processors.tail_sampling.policies import PolicyEvaluator
from zerostate.units import NS_PER_MS, NS_PER_S

RESOURCE = Resource((("service.name", "shop"), ("replicas", 3)))
START_NS = 10**18


def lasting(trace: int, ms: int, **extra: object) -> Span:
    return span(trace, end_ns=START_NS + ms * NS_PER_MS, **extra)


SPANS = (
    lasting(1, 10, attributes=(("user", "ada"), ("code", 200), ("vip", True))),
    lasting(1, 900, attributes=(("code", 503),), status=Status("", StatusCode.ERROR)),
    lasting(2, 50, attributes=(("user", "bob"), ("vip", False)), name="probe"),
    lasting(3, 2000, status=Status("", StatusCode.OK), trace_state="a=1,b=2", flags=1),
    lasting(3, 30),
    lasting(3, 40),
)


class Decisions:
    """Policies whose state persists across decision rounds."""

    def __init__(self, policies: str, extra: str = "") -> None:
        settings = read_settings(f"{{policies: [{policies}]{extra}}}")
        self._policies = PolicyEvaluator(
            settings.policies, stops_at_first=settings.sample_on_first_match
        )

    def kept(self, *spans: Span, at_s: float = 1000) -> list[int]:
        """Return the numbers of the sampled traces."""
        held = PendingTraces(len(self._policies.predicates))

        span_batch = batch(*spans, resource=RESOURCE)
        held.add(
            span_batch.columns,
            np.ones(len(span_batch), int),
            [predicate(span_batch) for predicate in self._policies.predicates],
            list,
            now_ns=1,
            due_ns=1,
        )
        traces = held.traces(held.due(1, len(held)))
        is_kept = self._policies.decide(traces, round(at_s * NS_PER_S)) > 0
        return [
            int.from_bytes(raw_id.tobytes(), "big") for raw_id in traces.ids[is_kept]
        ]


@pytest.mark.parametrize(
    ("kind", "settings", "expected"),
    [
        ("always_sample", "", [1, 2, 3]),
        ("latency", "{threshold_ms: 900}", [1, 3]),
        ("latency", "{threshold_ms: 50, upper_threshold_ms: 900}", [1]),
        ("numeric_attribute", "{key: code, min_value: 400, max_value: 599}", [1]),
        ("numeric_attribute", "{key: code, max_value: 199}", []),
        ("numeric_attribute", "{key: code, min_value: 400, invert_match: true}", [2, 3]),
        ("numeric_attribute", "{key: replicas, min_value: 3}", [1, 2, 3]),
        ("string_attribute", "{key: user, values: [ada, eve]}", [1]),
        ("string_attribute", "{key: user, values: [a], invert_match: true}", [1, 2, 3]),
        (
            "string_attribute",
            "{key: user, values: ['^b', x], enabled_regex_matching: true}",
            [2],
        ),
        ("string_attribute", "{key: service.name, values: [shop]}", [1, 2, 3]),
        ("boolean_attribute", "{key: vip, value: true}", [1]),
        ("boolean_attribute", "{key: vip, value: true, invert_match: true}", [2, 3]),
        ("status_code", "{status_codes: [ERROR]}", [1]),
        ("status_code", "{status_codes: [OK, ERROR]}", [1, 3]),
        ("status_code", "{status_codes: [UNSET]}", [1, 2, 3]),
        ("trace_state", "{key: b, values: ['2']}", [3]),
        ("trace_state", "{key: b, values: ['1']}", []),
        ("trace_flags", "", [3]),
        ("span_count", "{min_spans: 2}", [1, 3]),
        ("span_count", "{min_spans: 2, max_spans: 2}", [1]),
        ("ottl_condition", """{span: ['name == "probe"', 'attributes["code"] > 500']}""", [1, 2]),
        ("probabilistic", "{sampling_percentage: 100}", [1, 2, 3]),
        ("probabilistic", "{sampling_percentage: 0}", []),
        (
            "and",
            ("{and_sub_policy: [{name: a, type: span_count, span_count: {min_spans: 2}},"
            " {name: b, type: status_code, status_code: {status_codes: [OK]}}]}"),
            [3],
        ),
        (
            "not",
            "{not_sub_policy: {name: a, type: span_count, span_count: {min_spans: 2}}}",
            [2],
        ),
    ],
)  # fmt: skip
def test_policy_matches_collector_semantics(kind, settings, expected) -> None:
    policy = f"{{name: p, type: {kind}{f', {kind}: {settings}' if settings else ''}}}"
    assert Decisions(policy).kept(*SPANS) == expected


def test_drop_policy_overrides_other_policies() -> None:
    drop = (
        "{name: no, type: drop, drop: {drop_sub_policy: [{name: probes,"
        " type: ottl_condition, ottl_condition: {span: ['name == \"probe\"']}}]}}"
    )
    policies = Decisions(f"{{name: all, type: always_sample}}, {drop}")
    assert policies.kept(*SPANS) == [1, 3]


def test_probabilistic_policy_matches_collector_hash() -> None:
    # The Collector uses the FNV-1a hash of the salt and the trace id.
    policy = (
        "{name: p, type: probabilistic, probabilistic: {sampling_percentage: 25%s}}"
    )
    numbers = [
        number * 0x9E3779B97F4A7C15F39CC0605CEDC835 % 2**128 for number in range(1, 200)
    ]
    spans = [span(number) for number in numbers]
    kept = Decisions(policy % "").kept(*spans)

    def fnv(data: bytes) -> int:
        digest = 0xCBF29CE484222325
        for byte in data:
            digest = (digest ^ byte) * 0x100000001B3 % 2**64
        return digest

    for salt, chosen in (
        (b"default-hash-seed", kept),
        (b"x", Decisions(policy % ", hash_salt: x").kept(*spans)),
    ):
        expected = [
            number for number in numbers if fnv(salt + trace_id(number)) < 2**62
        ]
        assert chosen == expected
    assert 30 < len(kept) < 70


def test_rate_limiting_refills_each_second() -> None:
    policies = Decisions(
        "{name: p, type: rate_limiting, rate_limiting: {spans_per_second: 2}}"
    )
    assert policies.kept(*SPANS) == [1, 2]
    assert policies.kept(*SPANS) == [2]
    assert policies.kept(*SPANS, at_s=1001) == [1]


def test_and_policy_charges_rate_limit_only_for_matching_traces() -> None:
    policies = Decisions(
        "{name: p, type: and, and: {and_sub_policy: ["
        "{name: a, type: status_code, status_code: {status_codes: [OK]}},"
        "{name: b, type: rate_limiting, rate_limiting: {spans_per_second: 2}}]}}"
    )
    assert policies.kept(*SPANS) == [3]


def test_composite_allocates_rate_to_sub_policies() -> None:
    policies = Decisions(
        "{name: p, type: composite, composite: {max_total_spans_per_second: 4,"
        " policy_order: [errors, rest], composite_sub_policy: ["
        "{name: rest, type: always_sample},"
        "{name: errors, type: status_code, status_code: {status_codes: [ERROR]}}],"
        " rate_allocation: [{policy: errors, percent: 50}, {policy: rest, percent: 25}]}}"
    )
    assert policies.kept(*SPANS) == [1, 2]
    assert policies.kept(*SPANS) == []
    assert policies.kept(*SPANS, at_s=1001) == [1, 2]


@pytest.mark.parametrize(
    ("settings", "problem"),
    [
        ("{}", "policies is missing"),
        ("{policies: []}", "at least one policy is required"),
        ("{policies: [{name: a, type: random}]}", "expected one of always_sample"),
        ("{policies: [{name: a, type: status_code}]}", "status_codes is missing"),
        ("{policies: [{name: a, type: and}]}", "and.and_sub_policy is missing"),
        ("{policies: [{name: a, type: not}]}", "not.not_sub_policy is missing"),
        (
            "{policies: [{name: a, type: always_sample}, {name: a, type: trace_flags}]}",
            "duplicate name a",
        ),
        (
            (
                "{policies: [{name: a, type: string_attribute, string_attribute: "
                "{key: a, values: ['('], enabled_regex_matching: true}}]}"
            ),
            "missing )",
        ),
        (
            "{decision_wait: 2h, policies: [{name: a, type: always_sample}]}",
            "at most 1h",
        ),
    ],
)
def test_invalid_tail_sampling_settings_are_rejected(settings, problem) -> None:
    text = f"""
receivers: {{otlp: }}
processors: {{tail_sampling: {settings}}}
exporters: {{zerostate: }}
service:
  pipelines:
    traces: {{receivers: [otlp], processors: [tail_sampling], exporters: [zerostate]}}
"""
    with pytest.raises(ConfigError) as caught:
        parse_configuration(text, Path("c.yaml"))
    assert problem in str(caught.value)
