"""The request bodies for webhooks, for Slack's incoming webhooks and for Alertmanager's API v2."""

import html
import json
from collections.abc import Mapping, Sequence
from typing import Final

from zerostate.stack.alerts.destinations import Kind
from zerostate.stack.alerts.identity import with_classic_names
from zerostate.stack.alerts.news import in_environment
from zerostate.stack.alerts.notifications import (
    INCIDENT,
    NAME_LABEL,
    UPDATES,
    Notification,
    format_time,
    when_fired,
)
from zerostate.units import NS_PER_S

LEASE_NS: Final = 900 * NS_PER_S
"""How long Alertmanager keeps an alert that is not sent again. It covers a restart."""

MAX_SLACK_ITEMS: Final = 10
"""Maximum number of notifications that a Slack message shows. It counts the others."""

_MAX_SLACK_CHARACTERS: Final = 590
"""Slack allows 3,000 characters per block, and escaping turns one into at most five."""

_RECEIVER: Final = "webhook"
_ZERO_TIME: Final = "0001-01-01T00:00:00Z"
"""Alertmanager's value for an unset timestamp."""

_FNV_OFFSET: Final = 0xCBF29CE484222325
_FNV_PRIME: Final = 0x100000001B3
"""Parameters of the 64-bit FNV-1a hash."""


def build_payload(
    kind: Kind, batch: Sequence[Notification], page_url: str, now_ns: int
) -> object:
    """Return the body of a request. A webhook gets one notification at a time."""
    if kind == "slack":
        return slack_payload(batch, page_url)
    if kind == "alertmanager":
        return alertmanager_payload(batch, page_url, now_ns)
    return webhook_payload(batch[0], page_url)


def link_of(notification: Notification, page_url: str) -> str:
    # The annotations of a rule may contain span data, so they are never used as a link.
    links = notification.annotations if notification.is_news else {}
    return links.get("link") or page_url + (notification.path or "/alerts")


def webhook_payload(notice: Notification, page_url: str) -> dict[str, object]:
    """Build the payload in version 4 of Alertmanager's webhook format."""
    labels = dict(sorted(notice.labels.items()))
    group = ", ".join(f"{name}={json.dumps(text)}" for name, text in labels.items())
    annotations = dict(notice.annotations)
    return {
        "version": "4",
        "groupKey": f"{{}}:{{{group}}}",
        "truncatedAlerts": 0,
        "status": notice.status,
        "receiver": _RECEIVER,
        "groupLabels": labels,
        "commonLabels": labels,
        "commonAnnotations": annotations,
        "externalURL": page_url,
        "alerts": [
            {
                "status": notice.status,
                "labels": labels,
                "annotations": annotations,
                "startsAt": format_time(notice.starts_ns),
                "endsAt": format_time(notice.ends_ns) if notice.ends_ns else _ZERO_TIME,
                "generatorURL": link_of(notice, page_url),
                "fingerprint": fingerprint(labels),
            }
        ],
    }


def fingerprint(labels: Mapping[str, str]) -> str:
    """Return Alertmanager's fingerprint of a label set."""
    value = _FNV_OFFSET
    for pair in sorted(labels.items()):
        for text in pair:
            for byte in (*text.encode(errors="replace"), 0xFF):
                value = (value ^ byte) * _FNV_PRIME % 2**64
    return f"{value:016x}"


def alertmanager_payload(
    notifications: Sequence[Notification], page_url: str, now_ns: int
) -> list[dict[str, object]]:
    return [
        {
            "labels": with_classic_names(each.labels),
            "annotations": with_classic_names(each.annotations),
            "startsAt": format_time(each.starts_ns),
            "endsAt": format_time(each.ends_ns or now_ns + LEASE_NS),
            "generatorURL": link_of(each, page_url),
        }
        for each in notifications
    ]


def slack_payload(
    notifications: Sequence[Notification], page_url: str
) -> dict[str, object]:
    """Build a message in which only the links are markup."""
    alerts_url = f"{page_url}/alerts"
    items = [
        (_slack_text(each), _slack_details(each), link_of(each, page_url))
        for each in notifications[:MAX_SLACK_ITEMS]
    ]
    if more := len(notifications) - len(items):
        items.append((f"… and {more:,} more", (), alerts_url))
    blocks: list[object] = []
    for text, details, url in items:
        for section in filter(None, (text, *details)):
            plain = {"type": "plain_text", "text": section, "emoji": False}
            blocks.append({"type": "section", "text": plain})
        link = {"type": "mrkdwn", "text": f"<{_escape(url)}|Open in ZeroState>"}
        blocks.append({"type": "context", "elements": [link]})
    return {"text": items[0][0], "mrkdwn": False, "blocks": blocks}


def _slack_text(notification: Notification) -> str:
    labels, annotations = dict(notification.labels), notification.annotations
    name = labels.pop(NAME_LABEL, "")
    text = annotations.get("summary") or annotations.get("description") or ""
    if name == INCIDENT:
        where = in_environment(labels.get("environment", ""))
        event = "updated" if notification.event in UPDATES else notification.event
        title = f": {annotations['title']}" if "title" in annotations else ""
        text = f"Incident {event}{where}{title}. {text}"
    elif not notification.is_news:
        pairs = ", ".join(f"{key}={value}" for key, value in labels.items())
        title = f"{notification.status.capitalize()}: {name}"
        if notification.status == "resolved":
            text = text and f"When it {when_fired(notification)}: {text}"
        text = "\n".join(filter(None, (title, text, pairs)))
    return _slack_section(text)


def _slack_details(notification: Notification) -> tuple[str, ...]:
    """Return the reasons and the errors of an incident that its summary does not state."""
    annotations = notification.annotations if notification.is_news else {}
    reasons = annotations.get("reasons", "").splitlines()
    omitted = [each for each in reasons if each not in annotations["summary"]]
    errors = (f"Error: {each}" for each in annotations.get("errors", "").splitlines())
    return tuple(_slack_section("\n".join(lines)) for lines in (omitted, errors))


def _slack_section(text: str) -> str:
    if len(text) > _MAX_SLACK_CHARACTERS:
        text = f"{text[:_MAX_SLACK_CHARACTERS]}…"
    return _escape(text)


def _escape(text: str) -> str:
    """Escape Slack's control characters, which would otherwise make links and mentions."""
    return html.escape(text, quote=False).encode(errors="replace").decode()
