"""The masking of credentials in every field of a notification.

Notifications are masked when they are stored, logged, shown or sent. In memory, they keep
their original labels, which silences may match.
"""

import re
from collections.abc import Mapping
from dataclasses import replace
from urllib.parse import unquote_plus

from zerostate._base.redaction.messages import without_secrets
from zerostate.stack.alerts.notifications import Notification


def masked(notification: Notification) -> Notification:
    """Return the notification as destinations and the server log may see it."""
    annotations = masked_values(notification.annotations)
    if notification.is_news and "link" in annotations:
        annotations["link"] = _masked_link(notification.annotations["link"])
    return replace(
        notification,
        labels=masked_values(notification.labels),
        annotations=annotations,
        path=_masked_link(notification.path),
    )


def masked_values(pairs: Mapping[str, str]) -> dict[str, str]:
    return {name: without_secrets(value) for name, value in pairs.items()}


def _masked_link(link: str) -> str:
    """Omit the parameters with a secret, because a masked filter would match nothing."""
    path, _, query = link.partition("?")
    query = "&".join(each for each in query.split("&") if not _has_secret(each))
    return f"{path}?{query}" if query else path


def _has_secret(parameter: str) -> bool:
    decoded = unquote_plus(parameter)
    # TraceQL escapes the quotes and the white space by which a secret is recognised.
    unescaped = re.sub(r"\\(.)", _unescaped, decoded)
    return any(without_secrets(text) != text for text in (decoded, unescaped))


def _unescaped(escape: re.Match[str]) -> str:
    return {"n": "\n", "r": "\r", "t": "\t"}.get(escape[1], escape[1])
