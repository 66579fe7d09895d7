"""The reasons of an incident in notifications."""

import asyncio

import pytest

from kit.stack.notifier import PAGE, notifier
from kit.stack.traffic import during
from zerostate.stack.alerts.annotations import reason_annotations
from zerostate.stack.alerts.formats.messages import slack_payload
from zerostate.stack.alerts.news import without_text
from zerostate.stack.alerts.notifications import INCIDENT, Notification

# The summary names the version, but not the evidence for it.
_RELEASE = during(60, 999, version="bad-2", own=400)


def _first_message(directory, destination):
    async def run():
        text = f"{destination}: {PAGE}\nnotify: [incidents]"
        async with notifier(directory, text) as stack:
            await stack.play(_RELEASE, 120)
            return stack.messages[0]

    return asyncio.run(run())


def _reason(text):
    query = {"signal": "logs", "text": "full", "service": "api"}
    query |= {"parameters": {}, "statistic": ""}
    query |= {"startTimeUnixNano": "0", "endTimeUnixNano": str(60 * 10**9)}
    return {"text": text, "evidence": "9 records", "query": query}


def _notification(summary, *texts, name=INCIDENT):
    annotations = reason_annotations([_reason(text) for text in texts])
    annotations |= {"summary": summary, "link": PAGE}
    return Notification("firing", {"alertname": name}, annotations, 1)


def _sections(message):
    return [each["text"] for each in message["blocks"] if each["type"] == "section"]


@pytest.mark.parametrize("destination", ["webhook", "alertmanager"])
def test_alert_has_the_reason_its_evidence_and_its_query(tmp_path, destination):
    message = _first_message(tmp_path, destination)

    [alert] = message["alerts"] if destination == "webhook" else message
    reasons, queries = (alert["annotations"][name] for name in ("reasons", "queries"))
    assert "bad-2" in reasons
    assert " slow requests, and 0 of " in reasons
    assert queries.startswith("traces from 20")
    assert 'resource.service.version = "bad-2"' in queries


def test_slack_message_has_the_evidence_that_the_summary_lacks(tmp_path):
    summary, reasons = _sections(_first_message(tmp_path, "slack"))

    assert " slow requests, and 0 of " not in summary["text"]
    assert " slow requests, and 0 of " in reasons["text"]


def test_slack_reasons_are_plain_text_and_do_not_repeat_the_summary():
    notification = _notification("First (9 records).", "First", "<!channel>")

    _, reasons = _sections(slack_payload([notification], PAGE))

    assert reasons["type"] == "plain_text"
    assert reasons["text"] == "&lt;!channel&gt; (9 records)."


def test_slack_message_of_a_rule_ignores_an_annotation_named_reasons():
    notification = _notification("Slow.", "First", name="Rule")

    assert len(_sections(slack_payload([notification], PAGE))) == 1


def test_reason_annotations_have_one_limited_line_per_reason():
    annotations = reason_annotations([_reason("a\nb"), _reason("c" * 5_000)])

    assert annotations["reasons"].split("\n") == ["a b (9 records).", "c" * 999 + "…"]
    assert len(annotations["queries"].split("\n")) == 2
    assert reason_annotations([]) == {}


def test_erased_notification_has_neither_reasons_nor_queries():
    erased = without_text(_notification("Slow.", "Secret"), (), keep_labels=True)

    assert erased.annotations.keys() == {"summary", "link"}
