"""Outages of a broker, after which the workers resume or do not."""

import pytest

from kit.stack.incidents import causes, mechanism, seconds
from kit.stack.jobs import Jobs
from kit.stack.recording import MYSQL
from zerostate.stack.otlp import SpanKind

_OUTAGE = range(400, 430)
_NEVER_S = 3_000
_BROKER = "redis://redis:6379"
_REFUSED = "ConnectionError: Error 111 connecting to redis:6379. Connection refused."


def _command(spans, name, at_s, time_s, **fields):
    facts = {"db.system": "redis", "net.peer.name": "redis", "net.peer.port": 6379}
    facts["db.statement"] = f"{name.split()[1]} ? ?"
    spans.add(name, at_s, time_s, kind=SpanKind.CLIENT, facts=facts, **fields)


def _outage(resumed_s, *, keeps_polling=True):
    """Return an outage of Redis, after which the worker consumes nothing until `resumed_s`."""
    spans = Jobs()
    for at_s in range(0, 1_000, 2):
        error = _REFUSED if at_s in _OUTAGE else None
        message = spans.send(at_s, error=error)
        _command(spans, "web LPUSH", at_s + 0.0015, 0.001, parent=message, error=error)
        is_away = _OUTAGE.start <= at_s < resumed_s
        if not error:
            spans.run(message, resumed_s + at_s / 1_000 if is_away else at_s + 0.01)
        if keeps_polling or error or not is_away:
            fields = {"error": _REFUSED if is_away else None}
            fields["resource"] = {"service.instance.id": "a"}
            _command(spans, "worker BRPOP", at_s, 0.001 if is_away else 1, **fields)
    return spans


@pytest.mark.parametrize("keeps_polling", [True, False], ids=["polling", "idle"])
@pytest.mark.parametrize(
    ("resumed_s", "now_s"), [(_NEVER_S, 560), (_NEVER_S, 1_000), (700, 1_000)]
)
def test_workers_that_do_not_resume_after_an_outage_of_the_broker_are_blamed(
    resumed_s, now_s, keeps_polling
):
    found = _outage(resumed_s, keeps_polling=keeps_polling).incidents(now_s)

    assert [causes(each)[0] for each in found] == [_BROKER, "worker"]
    broker, workers = found
    assert broker["status"] == "recovered"
    assert seconds(broker["endTimeUnixNano"]) <= _OUTAGE.stop
    assert mechanism(workers) == "stopped"
    assert seconds(workers["startTimeUnixNano"]) == _OUTAGE.stop
    assert (workers["status"] == "ongoing") is (resumed_s > now_s)


def test_workers_that_reconnect_soon_belong_to_the_outage_of_the_broker():
    [incident] = _outage(_OUTAGE.stop + 14).incidents(900)

    assert causes(incident)[0] == _BROKER


def test_database_that_stops_the_workers_is_not_taken_for_their_broker():
    spans = Jobs()
    for at_s in range(0, 900, 2):
        is_down = at_s in range(400, 520)
        spans.run(spans.send(at_s), 520 + at_s / 1_000 if is_down else at_s + 0.01)
        fields = {"error": "too many connections" if is_down else None}
        fields["resource"] = {"service.instance.id": "a"}
        spans.add("worker query", at_s, kind=SpanKind.CLIENT, facts=MYSQL, **fields)

    [incident] = spans.incidents(900)

    assert causes(incident)[0].startswith("mysql")
