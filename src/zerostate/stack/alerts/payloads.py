"""The request bodies for Slack's incoming webhooks and for Alertmanager's API v2."""

import html
import re
from collections.abc import Mapping, Sequence
from typing import Final

from zerostate.stack.alerts.evaluation import NAME_LABEL, Notification
from zerostate.stack.alerts.news import INCIDENT, is_news
from zerostate.stack.alerts.webhook import format_time
from zerostate.units import NS_PER_S

LEASE_NS: Final = 900 * NS_PER_S
"""How long Alertmanager keeps an alert that is not sent again. It covers a restart."""

MAX_SLACK_ITEMS: Final = 10
"""Maximum number of notifications that a Slack message shows. It counts the others."""

_MAX_SLACK_CHARACTERS: Final = 590
"""Slack allows 3,000 characters per block, and escaping turns one into at most five."""


def link_of(notification: Notification, default: str) -> str:
    # The annotations of a rule may contain span data, so they are never used as a link.
    links = notification.annotations if is_news(notification) else {}
    return links.get("link", default)


def alertmanager_payload(
    notifications: Sequence[Notification], page_url: str, now_ns: int
) -> list[dict[str, object]]:
    return [
        {
            "labels": _with_classic_names(each.labels),
            "annotations": _with_classic_names(each.annotations),
            "startsAt": format_time(each.starts_ns),
            "endsAt": format_time(each.ends_ns or now_ns + LEASE_NS),
            "generatorURL": link_of(each, f"{page_url}/alerts"),
        }
        for each in notifications
    ]


def slack_payload(
    notifications: Sequence[Notification], page_url: str
) -> dict[str, object]:
    """Build a message in which only the links are markup."""
    alerts_url = f"{page_url}/alerts"
    items = [
        (_slack_text(each), _slack_reasons(each), link_of(each, alerts_url))
        for each in notifications[:MAX_SLACK_ITEMS]
    ]
    if more := len(notifications) - len(items):
        items.append((f"… and {more:,} more", "", alerts_url))
    blocks: list[object] = []
    for text, reasons, url in items:
        for section in filter(None, (text, reasons)):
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
        where = f" in {labels['environment']}" if "environment" in labels else ""
        event = "opened" if notification.status == "firing" else "closed"
        text = f"Incident {event}{where}. {text}"
    elif not is_news(notification):
        pairs = ", ".join(f"{key}={value}" for key, value in labels.items())
        title = f"{notification.status.capitalize()}: {name}"
        text = "\n".join(filter(None, (title, text, pairs)))
    return _slack_section(text)


def _slack_reasons(notification: Notification) -> str:
    """Return the reasons of an incident that its summary does not state with their evidence."""
    annotations = notification.annotations if is_news(notification) else {}
    reasons = annotations.get("reasons", "").splitlines()
    omitted = (each for each in reasons if each not in annotations["summary"])
    return _slack_section("\n".join(omitted))


def _slack_section(text: str) -> str:
    if len(text) > _MAX_SLACK_CHARACTERS:
        text = f"{text[:_MAX_SLACK_CHARACTERS]}…"
    return _escape(text)


def _escape(text: str) -> str:
    """Escape Slack's control characters, which would otherwise make links and mentions."""
    return html.escape(text, quote=False).encode(errors="replace").decode()


def _with_classic_names(pairs: Mapping[str, str]) -> dict[str, str]:
    """Replace the characters that Alertmanager before 0.27 rejects in names, such as dots."""
    return {
        re.sub(r"^(?=\d)|\W", "_", name, flags=re.ASCII): text
        for name, text in pairs.items()
    }
