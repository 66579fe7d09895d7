"""Changes to a real recording under which each of its faults must keep its incident.

A perturbation edits the traces in place. Spans are OTLP/JSON objects with integer times,
and with their resource and scope under the key `origin`.
"""

import asyncio
import gzip
import json
import lzma
from collections import defaultdict

from kit.stack.incidents import watched
from kit.stack.recording import T0_NS
from zerostate.stack.otlp import decode_json

_START, _END = "startTimeUnixNano", "endTimeUnixNano"
_SERVER, _CLIENT = 2, 3
_BATCH_TRACES = 500


def read_traces(paths):
    traces = defaultdict(list)
    for path in paths:
        codec = lzma if path.suffix == ".xz" else gzip
        for line in codec.decompress(path.read_bytes()).splitlines():
            for resource in json.loads(line).get("resourceSpans", ()):
                for scope in resource["scopeSpans"]:
                    origin = json.dumps([resource["resource"], scope.get("scope", {})])
                    for span in scope["spans"]:
                        times = {key: int(span[key]) for key in (_START, _END)}
                        traces[span["traceId"]].append(
                            span | times | {"origin": origin}
                        )
    return sorted(traces.values(), key=_start_s)


def _start_s(trace):
    return min(span[_START] for span in trace) / 1e9


def _batch(traces):
    by_origin = defaultdict(list)
    for span in (span for trace in traces for span in trace):
        by_origin[span["origin"]].append(
            {k: v for k, v in span.items() if k != "origin"}
        )
    resources = []
    for origin, spans in by_origin.items():
        resource, scope = json.loads(origin)
        resources.append(
            {"resource": resource, "scopeSpans": [{"scope": scope, "spans": spans}]}
        )
    return decode_json(json.dumps({"resourceSpans": resources}).encode()).batch


def incidents_in(traces):
    """Import traces, and return their incidents by start."""
    starts_s = [_start_s(each) - T0_NS / 1e9 for each in traces]
    batches = [
        _batch(traces[at : at + _BATCH_TRACES])
        for at in range(0, len(traces), _BATCH_TRACES)
    ]

    async def run():
        async with watched(*batches, keep_s=50 * 365 * 86_400) as stack:
            return await stack.incidents(
                max(starts_s) + 3_600, first_s=min(starts_s), last_s=max(starts_s)
            )

    return asyncio.run(run())


def _stretch(trace, factor):
    first_ns = min(span[_START] for span in trace)
    for span in trace:
        for key in (_START, _END):
            span[key] = first_ns + round((span[key] - first_ns) * factor)


def _length_s(trace):
    return max(span[_END] for span in trace) / 1e9 - _start_s(trace)


def with_background_work(traces, _faults, random):
    """Repeat a query of some requests outside of any request, sometimes slowly."""
    for trace in random.sample(traces, len(traces) // 10):
        for span in trace:
            is_query = any(
                e["key"].startswith("db.system") for e in span.get("attributes", ())
            )
            if is_query and span.get("kind") == _CLIENT:
                end_ns = span[_START] + random.choice([1, 2, 3, 80]) * 10**6
                lone = {
                    "traceId": random.randbytes(16).hex(),
                    "parentSpanId": "",
                    _END: end_ns,
                }
                traces.append([span | lone | {"status": {}, "events": []}])
                break


def with_mild_lasting_slowdown(traces, faults, random):
    """From a minute before the first fault, short requests take two or three times as long."""
    for trace in traces:
        if _start_s(trace) >= faults[0]["start"] - 60 and _length_s(trace) < 0.5:
            _stretch(trace, random.uniform(2, 3))


def with_earlier_incident(traces, faults, _random):
    """Make all requests fail for 20 s, shortly before the first fault."""
    for trace in traces:
        if -65 <= _start_s(trace) - faults[0]["start"] < -45:
            for span in trace:
                if span.get("kind") == _SERVER:
                    span["status"] = {"code": 2, "message": "licence expired"}


def with_lost_inner_spans(traces, _faults, random):
    for trace in traces:
        kept = [
            e for e in trace if not e.get("parentSpanId") or random.random() >= 0.01
        ]
        trace[:] = kept or trace


def with_worse_faults(traces, faults, _random):
    """Triple the durations of the slow requests during each fault."""
    for trace in traces:
        is_during = any(e["start"] <= _start_s(trace) <= e["end"] for e in faults)
        if is_during and 0.2 < _length_s(trace) < 5:
            _stretch(trace, 3)


PERTURBATIONS = (
    with_background_work,
    with_mild_lasting_slowdown,
    with_earlier_incident,
    with_lost_inner_spans,
    with_worse_faults,
)
