"""Incidents with their reasons, and what the API returns for the query of each reason."""

import asyncio
import json
import logging
from logging.handlers import BufferingHandler
from typing import NamedTuple

from opentelemetry.proto.collector.logs.v1.logs_service_pb2 import (
    ExportLogsServiceRequest,
)
from starlette.applications import Starlette

from kit.stack.incidents import by_start, causes, watched
from kit.stack.logs import text_record
from kit.stack.metrics import T0_S, metric_json, point
from kit.stack.recording import Recording
from kit.stack.response_schemas import checked_client
from kit.stack.spans import T0_NS
from zerostate.stack.api.native.logs import LogsApi
from zerostate.stack.api.native.metrics import MetricsApi
from zerostate.stack.api.native.spans import SpansApi
from zerostate.stack.incidents import episode_builder as investigator
from zerostate.stack.otlp import Event, SpanKind
from zerostate.stack.otlp.json_codec.metric_json import metrics_from_json
from zerostate.stack.otlp.protobuf_encode import encode_attributes

TIMES = range(200)
FAULT = range(100, 140)
"""The seconds of a scenario's requests, and those of its fault."""

INFO, WARN = 9, 13

_LIMITS = {"traces": "&query.search_depth=1000", "logs": "&limit=1000", "metrics": ""}
_METRIC_T0_S = T0_NS // 10**9 - T0_S


class Examined(NamedTuple):
    """An incident. `responses` has the response to each reason's query, by its kind."""

    incident: dict
    responses: dict

    @property
    def cause(self):
        return causes(self.incident)[0]

    @property
    def reasons(self):
        """The text and evidence of each reason, by its kind."""
        return {
            each["kind"]: f"{each['text']} ({each['evidence']})"
            for each in self.incident["reasons"]
        }

    def traces(self, kind):
        """Return the second in which the first matching span of each trace starts."""
        starts = {}
        for group in self.responses[kind]["result"].get("resourceSpans", ()):
            for span in (e for scope in group["scopeSpans"] for e in scope["spans"]):
                start_s = (int(span["startTimeUnixNano"]) - T0_NS) // 10**9
                starts.setdefault(span["traceId"], []).append(start_s)
        return sorted(map(min, starts.values()))

    def records(self, kind):
        """Return the second of each matching log record."""
        times_ns = (int(each["timeUnixNano"]) for each in self.responses[kind]["logs"])
        return sorted((each - T0_NS) // 10**9 for each in times_ns)

    def lines(self, kind):
        """Return the values of the query's statistic in a chart, by the label of each line."""
        [query] = (e["query"] for e in self.incident["reasons"] if e["kind"] == kind)
        return {
            "".join(group["labels"].values()): [
                each for each in group["values"][query["statistic"]] if each is not None
            ]
            for group in self.responses[kind]["groups"]
        }

    def peaks(self, kind):
        return {label: max(values) for label, values in self.lines(kind).items()}

    def peak(self, kind):
        """Return the highest value in a chart of one line."""
        [value] = self.peaks(kind).values()
        return value


def examine_all(spans, *, logs=(), metrics=()):
    """Return the incidents of a recording and of export requests, by start."""

    async def run():
        async with watched(spans.batch()) as stack:
            store = stack.store
            if logs:
                await store.logs.write_protobuf(b"".join(logs))
            if metrics:
                await store.metrics.write_protobuf(b"".join(metrics))
            incidents = by_start(await stack.body(2_000))
            async with _api_of(stack) as http:
                return [Examined(e, await _run_queries(http, e)) for e in incidents]

    # The investigator only logs the errors of a source, which would look like "no reason".
    logger, handler = logging.getLogger(investigator.__name__), BufferingHandler(100)
    logger.addHandler(handler)
    try:
        found = asyncio.run(run())
    finally:
        logger.removeHandler(handler)
    assert not handler.buffer
    return found


def examine(spans, **signals):
    """Return the only incident."""
    found = examine_all(spans, **signals)
    assert len(found) == 1, [each.incident["summary"] for each in found]
    return found[0]


def _api_of(stack):
    """Return a client of the searches in the store of a `Watched`."""
    store = stack.store
    routes = [
        *SpansApi(store.reader, stack.clock).routes(),
        *LogsApi(store.logs, store.reader, stack.clock).routes(),
        *MetricsApi(store.metrics, stack.clock).routes(),
    ]
    return checked_client(Starlette(routes=routes))


async def _run_queries(http, incident):
    """Return the responses to the queries of an incident's reasons."""
    responses = {}
    for reason in incident["reasons"]:
        query = reason["query"]
        response = await http.get(query["url"] + _LIMITS[query["signal"]])
        assert response.is_success, (query, response.text)
        responses[reason["kind"]] = response.json()
    return responses


def requests(fields_at, times_s=TIMES, name="web GET", resource=()):
    """Return a recording of requests, given the arguments of `Recording.add` for each time."""
    spans = Recording(resource)
    for at in times_s:
        spans.add(name, at, **fields_at(at))
    return spans


def slow(is_slow, time_s=0.8):
    return {"time_s": time_s} if is_slow else {}


def failing(is_failing, error="boom"):
    return {"error": error} if is_failing else {}


def slowdown(resource=(), times_s=TIMES):
    """Return a recording in which all requests of `FAULT` are slow."""
    return requests(lambda at: slow(at in FAULT), times_s, resource=resource)


def call(spans, parent, name, time_s=0.01, *, delay_s=0.001, **fields):
    """Record a client span that starts `delay_s` after its parent."""
    start_s = (parent.start_ns - T0_NS) / 10**9 + delay_s
    return spans.add(
        name, start_s, time_s, parent=parent, kind=SpanKind.CLIENT, **fields
    )


def thrown(kind, message, stacktrace=""):
    fields = {"type": kind, "message": message, "stacktrace": stacktrace}
    attributes = tuple((f"exception.{k}", v) for k, v in fields.items() if v)
    return Event(name="exception", attributes=attributes)


def logged(
    text, times_s, *, severity=WARN, resource=None, traces=None, facts=(), scope=""
):
    """Return an export request with a record at each time, which replaces ``#`` in `text`.

    Args:
        resource: The resource attributes; by default those of the service ``web``.
        traces: The trace id of each time.
    """
    request = ExportLogsServiceRequest()
    group = request.resource_logs.add()
    resource = resource or {"service.name": "web"}
    group.resource.attributes.extend(encode_attributes(tuple(resource.items())))
    group.scope_logs.add(scope={"name": scope}).log_records.extend(
        text_record(
            text.replace("#", str(at)),
            T0_NS + round(at * 10**9),
            severity_number=severity,
            trace_id=traces[at] if traces else b"",
            attributes=encode_attributes(tuple(dict(facts).items())),
        )
        for at in times_s
    )
    return request.SerializeToString()


def metric(  # the fields of a series
    name,
    usual,
    during=None,
    *,
    kind="gauge",
    unit="",
    resource=None,
    facts=None,
    times_s=range(5, 200, 10),
    fault_s=FAULT,
):
    """Return an export request for a series whose level or rate differs during a fault.

    Args:
        kind: ``gauge``, or ``counter`` or ``histogram`` if the values are rates.
        resource: The resource attributes; by default those of the service ``web``.
    """
    points, total, last_s = [], 0, 0
    for at in times_s:
        value = during if during is not None and at in fault_s else usual
        total, last_s = total + value * (at - last_s), at
        times = _METRIC_T0_S, _METRIC_T0_S + at
        if kind == "histogram":
            points.append(point(*times, None, facts, count=at, sum=total))
        else:
            points.append(point(*times, total if kind == "counter" else value, facts))
    body = json.loads(metric_json(kind, points, name=name))
    [group] = body["resourceMetrics"]
    group["resource"]["attributes"] = [
        {"key": key, "value": {"stringValue": value}}
        for key, value in (resource or {"service.name": "web"}).items()
    ]
    group["scopeMetrics"][0]["metrics"][0]["unit"] = unit
    return metrics_from_json(json.dumps(body).encode())
