"""Notifications, and the records of their delivery."""

import json
import re
from collections.abc import Mapping
from dataclasses import dataclass
from datetime import UTC, datetime
from typing import Final, Literal, NamedTuple
from urllib.parse import urlencode

from zerostate._base.redaction.messages import without_secrets
from zerostate.stack.alerts.templates import humanize_duration
from zerostate.units import NS_PER_S

NAME_LABEL: Final = "alertname"

INCIDENT: Final = "ZeroStateIncident"
ERROR_GROUP: Final = "ZeroStateErrorGroup"
EVALUATION: Final = "ZeroStateEvaluationFailing"
EXPORT: Final = "ZeroStateExportFailing"
LIMIT: Final = "ZeroStateNotificationLimit"
STORAGE: Final = "ZeroStateStorageFailing"
TEST: Final = "ZeroStateTest"

UPDATES: Final = ("worsened", "revised")
"""The events of an incident between ``opened`` and ``closed``."""


@dataclass(frozen=True, slots=True)
class Notification:
    """A message that an alert has started firing, has changed, or has resolved.

    Attributes:
        path: For the alert of a rule, its page in the web UI.
        queued_ns: When it was created, or 0 in the data of release 0.3.0.
    """

    status: Literal["firing", "resolved"]
    labels: Mapping[str, str]
    annotations: Mapping[str, str]
    starts_ns: int
    ends_ns: int = 0
    path: str = ""
    queued_ns: int = 0

    @property
    def key(self) -> str:
        """The identity of its alert at a receiver."""
        labels = {name: without_secrets(text) for name, text in self.labels.items()}
        return json.dumps(labels, sort_keys=True)

    @property
    def name(self) -> str:
        return self.labels.get(NAME_LABEL, "")

    @property
    def is_news(self) -> bool:
        """Whether its summary is a complete message, unlike the annotation of a rule."""
        return self.name in (INCIDENT, ERROR_GROUP, LIMIT, TEST)

    @property
    def event(self) -> str:
        if self.status == "resolved":
            return "closed"
        return self.annotations.get("event", "opened") if self.is_news else "opened"

    @property
    def is_transient(self) -> bool:
        """Whether no resolution depends on its delivery."""
        return self.name in (ERROR_GROUP, LIMIT) or self.event in UPDATES


class Delivery(NamedTuple):
    """The outcome of a notification at one destination.

    Attributes:
        destination_id: Empty if it had no recipient when it was created.
        incident: The id of the incident that it reports, or an empty string.
        delivered_ns: When the destination accepted it, or 0 if it was dropped.
        problem: Why it was dropped.
    """

    number: int
    destination_id: str
    destination: str
    incident: str
    event: str
    queued_ns: int
    delivered_ns: int
    problem: str


def format_time(time_ns: int) -> str:
    """Format a timestamp as RFC 3339, in UTC with second precision."""
    moment = datetime.fromtimestamp(time_ns // NS_PER_S, UTC)
    return moment.isoformat().replace("+00:00", "Z")


def page_path(path: str, first_ns: int, last_ns: int, **parameters: str) -> str:
    """Return a link to a view with a fixed time range, which shows the same data later."""
    times = {"start": format_time(first_ns), "end": format_time(last_ns + NS_PER_S)}
    query = {name: text for name, text in (parameters | times).items() if text}
    return f"{path}?{urlencode(query, errors='replace')}"


def link_of(notification: Notification, page_url: str) -> str:
    # The annotations of a rule may contain span data, so none of them replaces this link.
    links = notification.annotations if notification.is_news else {}
    return links.get("link") or page_url + (notification.path or "/alerts")


def when_fired(resolution: Notification) -> str:
    """Return the phrase that dates the annotations of a rule's resolution."""
    elapsed_s = max(0, resolution.ends_ns - resolution.starts_ns) // NS_PER_S
    earlier = f" ({humanize_duration(elapsed_s)} earlier)" if elapsed_s else ""
    return f"fired at {format_time(resolution.starts_ns)}{earlier}"


def log_line(notification: Notification) -> str:
    # JSON encoding prevents log injection through span data.
    summary = notification.annotations.get("summary") or notification.annotations.get(
        "description"
    )
    labels = json.dumps(dict(notification.labels))
    line = f"alert {notification.status}: {labels}"
    if summary and notification.status == "resolved" and not notification.is_news:
        line += f" when it {when_fired(notification)}:"
    return f"{line} {json.dumps(summary)}" if summary else line


def in_environment(name: str) -> str:
    return f" in {name}" if name else ""


def with_classic_names(pairs: Mapping[str, str]) -> dict[str, str]:
    """Replace the characters that Alertmanager before 0.27 rejects in names, such as dots."""
    return {classic_name(name): text for name, text in pairs.items()}


def classic_name(name: str) -> str:
    return re.sub(r"^(?=\d)|\W", "_", name, flags=re.ASCII)
