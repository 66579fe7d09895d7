"""Tests of the titles of incidents."""

import pytest

from zerostate.stack.derived.records import decode_record, encode_record
from zerostate.stack.incidents.explanations import _Explained
from zerostate.trace_analysis.incidents.detector.records import Status
from zerostate.trace_analysis.incidents.episodes.charts import Chart
from zerostate.trace_analysis.incidents.episodes.episode import Cause, Episode, Example
from zerostate.trace_analysis.incidents.lifecycle.incident import Incident
from zerostate.trace_analysis.incidents.measure.charges import Series, Signal
from zerostate.trace_analysis.incidents.measure.tracks import Effect, Track
from zerostate.trace_analysis.incidents.search.suspect import Mechanism
from zerostate.trace_analysis.incidents.wording.titles import MAX_TITLE_CHARS, title_of


def _title(name, kind, subject="{}", status=Status.ONGOING, caller="shop", **fields):
    series = Series("", caller, "GET /", Signal.CALL, name, name)
    episode = Episode(
        **dict.fromkeys(("start_s", "end_s", "alarm_s", "known_s"), 0),
        environment="",
        subsystem=name,
        changes=[],
        track=Track(series, Effect.SLOW),
        effect=Effect.SLOW,
        subject=subject.format(name),
        state="slow",
        circumstance=": it waited for SELECT 1",
        causes=[Cause(name, kind, "")],
        path=[],
        example=Example("", ""),
        chart=Chart(series, Effect.SLOW, 0, 0, []),
        **fields,
    )
    # The subject is text, as in format version 3, and reading it converts it to a fact.
    content = encode_record("episodes", _Explained((0, 0), 0, [], True, [episode]))
    [episode] = decode_record("episodes", content, _Explained).episodes
    assert str(episode.subject) == subject.format(name)
    return title_of(Incident([episode], []), status)


@pytest.mark.parametrize(
    ("arguments", "subject"),
    [
        (("shop.v2", "service"), "shop.v2"),
        (("postgresql://10.0.0.1:5432/shop", "dependency"), "PostgreSQL of shop"),
        (("redis://cache", "dependency"), "Redis of shop"),
        (("[::1]:8080", "dependency"), "A dependency of shop"),
        (("payments", "dependency"), "payments"),
        (("pay.example.test:8443", "dependency"), "pay.example.test"),
        (("localhost:8443", "dependency"), "A dependency of shop"),
        (("10.0.0.1:8443", "dependency"), "A dependency of shop"),
        ((f"{'x' * 70}.example.test", "dependency"), "A dependency of shop"),
        (("api", "service", "{} (instance shop-2)"), "api (instance shop-2)"),
        (("api", "service", "{} (instance 4f1c2a9be07d)"), "Part of api"),
        (("api", "service", f"{{}} (instance {'x' * 70})"), "Part of api"),
        (("api", "service", "{} (instance 10.0.0.1:80)"), "Part of api"),
        (("https://sqs.example/1/mail", "queue", "The queue {}"), "The queue mail"),
        (("10.0.0.1", "host", "Host {}"), "A host of shop"),
        (("app-1", "host", "Host {}"), "Host app-1"),
    ],
)
def test_title_names_the_subject_without_an_ip_address_or_id(arguments, subject):
    assert _title(*arguments) == f"{subject} is slow"


def test_title_omits_a_caller_that_is_only_the_address():
    name = "mysql://db:3306"
    assert _title(name, "dependency", caller=name) == "MySQL is slow"


def test_long_title_keeps_its_symptom():
    fields = {"mechanism": Mechanism.DEPLOYMENT, "requests": 9, "failed_requests": 2}
    title = _title("x" * 300, "service", status=Status.RECOVERED, **fields)
    assert len(title) == MAX_TITLE_CHARS
    assert title.endswith("x… was slow after its deployment, with failures")
