"""The JSON of alerts and notifications in ``alerts.db``, which has only masked text."""

import json
from collections.abc import Mapping
from dataclasses import asdict
from typing import Any

from zerostate.stack.alerts.label_hashes import (
    MaskedValue,
    series_key,
    silence_hashes,
    value_identity,
)
from zerostate.stack.alerts.masking import masked
from zerostate.stack.alerts.notifications import Notification
from zerostate.stack.alerts.states import Alert, State


def encode_alert(alert: Alert) -> str:
    text = masked(Notification("firing", alert.labels, alert.annotations, 0))
    fields = {"labels": text.labels, "annotations": text.annotations}
    return _encode(asdict(alert) | fields, alert.labels)


def decode_alert(body: str) -> Alert:
    fields = _decode(body)
    return Alert(**{**fields, "state": State(fields["state"])})


def encode_notification(notification: Notification) -> str:
    return _encode(asdict(masked(notification)), notification.labels)


def decode_notification(body: str) -> Notification:
    return Notification(**_decode(body))


def decode_key(key: str) -> str:
    """Return the current key of an alert. Up to format 2, a series' key has its secrets."""
    return series_key(json.loads(key)) if key.startswith("{") else key


def _encode(fields: dict[str, Any], labels: Mapping[str, str]) -> str:
    originals = {
        name: (identity, sorted(silence_hashes([(name, value)])))
        for name, value in labels.items()
        if (identity := value_identity(value)) != value
    }
    return json.dumps(fields | {"originals": originals})


def _decode(body: str) -> dict[str, Any]:
    fields: dict[str, Any] = dict(json.loads(body))
    for name, (identity, hashes) in fields.pop("originals", {}).items():
        value = fields["labels"][name] = MaskedValue(fields["labels"][name])
        value.identity, value.hashes = identity, hashes
    return fields
