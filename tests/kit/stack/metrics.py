"""Builders of metric requests, and a client of the metrics API."""

import json
from types import SimpleNamespace

from starlette.applications import Starlette

from kit.stack.response_schemas import checked_client
from zerostate.stack.api.native.metrics import MetricsApi
from zerostate.stack.otlp.json_codec.metric_json import metrics_from_json

T0_S = 1_700_000_040
"""The time to which the builders' seconds are relative; a full minute in the past."""

DELTA, CUMULATIVE = 1, 2


def _attributes(values):
    return [{"key": k, "value": {"stringValue": v}} for k, v in values.items()]


def time_ns(seconds):
    return str(T0_S * 10**9 + round(seconds * 10**9))


def point(start_s, time_s, value=None, attributes=None, **fields):
    """Return a data point in OTLP/JSON. `start_s` may be None."""
    return {
        **({} if start_s is None else {"startTimeUnixNano": time_ns(start_s)}),
        "timeUnixNano": time_ns(time_s),
        **({} if value is None else {"asDouble": value}),
        "attributes": _attributes(attributes or {}),
        **fields,
    }


def metric_json(kind, points, temporality=CUMULATIVE, *, name="m", resource=None):
    """Return an OTLP/JSON request; `kind` is its field name, "counter" or "updown"."""
    data = {"dataPoints": points}
    if kind not in {"gauge", "summary"}:
        data["aggregationTemporality"] = temporality
    if kind in {"counter", "updown"}:
        kind, data["isMonotonic"] = "sum", kind == "counter"
    attributes = _attributes({"service.name": "shop", **(resource or {})})
    scope = {"metrics": [{"name": name, kind: data}]}
    group = {"resource": {"attributes": attributes}, "scopeMetrics": [scope]}
    return json.dumps({"resourceMetrics": [group]}).encode()


def metric_request(*args, **options):
    return metrics_from_json(metric_json(*args, **options))


def metrics_api(store):
    """Return coroutine functions that query the metrics API over `store`."""
    app = Starlette(routes=MetricsApi(store.metrics).routes())

    async def get(path, **params):
        async with checked_client(app) as http:
            return (await http.get(f"/api/zs/metrics{path}", params=params)).json()

    async def chart(minutes=4, **params):
        defaults = {"service": "shop", "name": "m", "step": "1m"}
        times = {"start": T0_S, "end": T0_S + 60 * minutes}
        return await get("/chart", **defaults | times | params)

    async def values(statistic, minutes=4, **params):
        [group] = (await chart(minutes, **params))["groups"]
        return group["values"][statistic]

    return SimpleNamespace(get=get, chart=chart, values=values)
