"""The requests that an untraced client sends concurrently in one trace."""

from kit.stack.recording import Recording
from zerostate.stack.otlp import SpanKind

_CALL = {"http.request.method": "GET", "server.address": "api"}
_REPLICA = {"service.instance.id": "web-2"}


def test_call_of_a_lost_request_is_not_ascribed_to_another_replica():
    spans = Recording()
    for at in range(160):
        page = spans.add("browser load", at, 0.2, is_exported=False)
        spans.add("web GET /page", at, 0.1, parent=page, resource=_REPLICA)
        error = "no result" if 100 <= at < 130 else None
        entry = spans.add(
            "web GET /item", at + 0.01, parent=page, error=error, is_exported=at != 110
        )
        call = spans.add(
            "web GET",
            at + 0.01,
            parent=entry,
            kind=SpanKind.CLIENT,
            error=error,
            facts=_CALL,
        )
        if not error:
            spans.add("api GET /item", at + 0.01, parent=call)

    [incident] = spans.incidents(220)

    entries = [each["operation"] for each in incident["operations"] if each["entry"]]
    assert "GET /page" not in entries
    assert incident["estimated"]
