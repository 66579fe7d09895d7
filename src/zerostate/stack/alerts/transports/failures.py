"""The failures of a delivery, with the receiver's reason but without secrets."""

import base64
import re
from collections.abc import Iterator
from itertools import pairwise
from typing import Final
from urllib.parse import parse_qsl, quote, unquote, urlsplit

from zerostate._base.control_characters import escape
from zerostate._base.redaction.messages import without_secrets
from zerostate.stack.alerts.destinations import Destination

_MAX_REASON_CHARS: Final = 300

_MIN_TOKEN_CHARS: Final = 12
"""A shorter inner part of a path or a header, such as ``webhooks`` or ``Bearer``, is no secret."""


class DeliveryError(Exception):
    """A destination did not accept a message. Nothing is sent to it for `after_s`.

    Attributes:
        summary: The error without the receiver's reason, which may quote the message.
        is_permanent: Whether the same request will fail until somebody changes a setting.
    """

    def __init__(
        self,
        summary: str,
        after_s: float = 0,
        *,
        reason: str = "",
        is_permanent: bool = False,
    ) -> None:
        super().__init__(f"{summary}: {reason}" if reason else summary)
        self.summary = summary
        self.after_s = after_s
        self.is_permanent = is_permanent


class UnreachableError(DeliveryError):
    """The connection, the address or the credentials failed, so the message is not the cause."""


def quotable(reply: str, destination: Destination) -> str:
    """Return a receiver's text as one short line, without the secrets that it may echo."""
    secrets = {
        spelling
        for each in _secrets(destination)
        for spelling in (each, unquote(each), quote(each, safe="", errors="replace"))
    }
    for secret in sorted(filter(None, secrets), key=len, reverse=True):
        reply = _without(secret, reply)
    text = escape(" ".join(without_secrets(reply).split()))
    text = text.encode(errors="replace").decode()
    return text if len(text) <= _MAX_REASON_CHARS else f"{text[:_MAX_REASON_CHARS]}…"


def _without(secret: str, text: str) -> str:
    parts = text.split(secret)
    result = parts[:1]
    for before, after in pairwise(parts):
        # Masking a part of an ordinary word would reveal a short secret.
        is_in_word = before[-1:].isalnum() or after[:1].isalnum()
        is_coincidence = is_in_word and len(secret) < _MIN_TOKEN_CHARS
        result += secret if is_coincidence else "REDACTED", after
    return "".join(result)


def _secrets(destination: Destination) -> Iterator[str]:
    settings = destination.settings
    url = urlsplit(settings.url)
    accounts = [(settings.username, settings.password)] + [
        (unquote(each.username or ""), unquote(each.password or ""))
        for each in (url, urlsplit(settings.proxy_url))
    ]
    for user, password in filter(any, accounts):
        yield password or user
        # These are the forms of SMTP's LOGIN and PLAIN, and of HTTP's Basic.
        for text in (password, f"\0{user}\0{password}", f"{user}:{password}"):
            yield base64.b64encode(text.encode(errors="replace")).decode()
    yield url.path.rstrip("/")
    yield url.query
    yield url.path.rstrip("/").rpartition("/")[2]
    yield from (value for _, value in parse_qsl(url.query))
    for value in settings.headers.values():
        yield value.rpartition(" ")[2]
    for text in (url.path, url.query, *settings.headers.values()):
        parts = re.split(r"[/:=&;,\s]", text)
        yield from (each for each in parts if len(each) >= _MIN_TOKEN_CHARS)
