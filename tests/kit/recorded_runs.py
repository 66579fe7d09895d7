"""Files like those of ``pytest --zerostate-output``."""

import itertools
import json
from typing import NamedTuple

MS = 10**6
IDS = itertools.count(1)
BOOKS = "SELECT id, title FROM book"
AUTHOR = "SELECT name FROM author WHERE id = %s"
TYPE = "SELECT id FROM content_type WHERE model = %s"


def pairs(values):
    return [{"key": k, "value": {"stringValue": str(v)}} for k, v in values.items()]


class Call(NamedTuple):
    """A call with its frames from the innermost, in a request if `request` is not empty.

    Calls with an equal `request` share a server span, whose name precedes any ``#``.
    """

    text: str
    frames: dict[str, int]
    request: str = ""


def _stack(frames):
    numbers = [{"intValue": str(each)} for each in frames.values()]
    return [
        *pairs({"code.stacktrace": "\n".join(frames)}),
        {"key": "code.invocations", "value": {"arrayValue": {"values": numbers}}},
    ]


def unit(
    name,
    *calls,
    fixture=(),
    status="pass",
    worker=1,
    call_ms=1,
    is_test=True,
    code="a",
    application="",
):
    """Return a function that builds the export request of a test or a request."""

    def build(start_ns):
        trace, root = f"{next(IDS):032x}", f"{next(IDS):016x}"
        spans, now_ns, events, servers = [], start_ns, [], {}
        for phase, event in ((fixture, "test.body.start"), (calls, "test.body.end")):
            for call in phase:
                text, frames, request = (
                    Call(call, {}) if isinstance(call, str) else call
                )
                text, _, error = text.partition(" !")
                if request and request not in servers:
                    servers[request] = {
                        "spanId": f"{next(IDS):016x}",
                        "parentSpanId": root,
                        "name": request.partition("#")[0],
                        "kind": 2,
                        "startTimeUnixNano": now_ns + 1,
                    }
                server = servers.get(request, {"spanId": root})
                server["endTimeUnixNano"] = now_ns + call_ms * MS
                attributes = {"db.system": "sqlite", "db.statement": text}
                if text.startswith("http"):
                    attributes = {"http.method": "GET", "http.url": text}
                attributes |= {"code.file.path": "views.py", "code.line.number": 7}
                attributes["code.function.name"] = "books"
                spans.append(
                    {
                        "spanId": f"{next(IDS):016x}",
                        "parentSpanId": server["spanId"],
                        "name": "call",
                        "kind": 3,
                        "startTimeUnixNano": now_ns + 1,
                        "endTimeUnixNano": (now_ns := now_ns + call_ms * MS),
                        "attributes": pairs(attributes)
                        + (_stack(frames) if frames else []),
                        "status": {"code": 2, "message": error} if error else {},
                    }
                )
            events.append({"name": event, "timeUnixNano": now_ns})
        test = {"test.case.name": name, "test.case.result.status": status}
        test["test.code.hash"] = code
        test["test.application.hash"] = application
        top = {
            "spanId": root,
            "name": name,
            "kind": 1 if is_test else 2,
            "startTimeUnixNano": start_ns,
            "endTimeUnixNano": now_ns + 1,
            "attributes": pairs(test if is_test else {}),
            "events": events,
            "status": {"code": 2} if status == "fail" else {},
        }
        resource = {
            "attributes": pairs({"service.name": "shop", "process.pid": worker})
        }
        spans = [span | {"traceId": trace} for span in (*spans, *servers.values(), top)]
        return {
            "resourceSpans": [{"resource": resource, "scopeSpans": [{"spans": spans}]}]
        }

    return build


def write(path, units):
    lines = (json.dumps(each(n * 60_000 * MS)) for n, each in enumerate(units, 1))
    path.write_text("".join(f"{line}\n" for line in lines))
    return str(path)
