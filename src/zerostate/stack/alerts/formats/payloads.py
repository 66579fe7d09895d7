"""The request bodies that programs read, in Alertmanager's formats."""

import json
from collections.abc import Mapping, Sequence
from typing import Final

from zerostate.stack.alerts.notifications import (
    Notification,
    format_time,
    link_of,
    with_classic_names,
)
from zerostate.units import NS_PER_S

LEASE_NS: Final = 900 * NS_PER_S
"""How long Alertmanager keeps an alert that is not sent again. It covers a restart."""

_RECEIVER: Final = "webhook"
_ZERO_TIME: Final = "0001-01-01T00:00:00Z"
"""Alertmanager's value for an unset timestamp."""

_FNV_OFFSET: Final = 0xCBF29CE484222325
_FNV_PRIME: Final = 0x100000001B3
"""Parameters of the 64-bit FNV-1a hash."""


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
