"""The table of destination kinds, with everything that differs between them."""

import re
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from typing import Final, Literal, NamedTuple
from urllib.parse import parse_qsl, urlencode, urlsplit

from zerostate.stack.alerts.formats import messages, payloads
from zerostate.stack.alerts.notifications import Notification

_ALERTMANAGER_PATH: Final = "/api/v2/alerts"


class Delivery(NamedTuple):
    """The contents of one request.

    Attributes:
        batch: The masked notifications.
        page_url: The URL of the web UI.
        url: The destination's canonical URL.
    """

    batch: Sequence[Notification]
    page_url: str
    url: str
    now_ns: int


def _unchanged(url: str) -> str:
    return url


@dataclass(frozen=True, slots=True, kw_only=True)
class Kind:
    """A notification channel, such as Slack.

    Attributes:
        payload: Builds the body of a request.
        message_interval_s: The minimum time between messages, which respects the rate limit
            of a destination that people read. Such a message may summarise several
            notifications. With None, each is sent separately and without delay.
        protocol: Selects the client, and the settings that apply.
        normalise_url: Returns the canonical form of a configured HTTP URL, or raises
            `ValueError`. The message must not quote the URL, which may contain a secret.
        endpoint: Returns the URL to which requests are sent, given the canonical one.
        checks_response_body: Whether the body of a 2xx response may report a failure.
        renews_alerts: Whether firing alerts expire unless they are sent again.
    """

    payload: Callable[[Delivery], object]
    message_interval_s: int | None = None
    protocol: Literal["http", "smtp"] = "http"
    normalise_url: Callable[[str], str] = _unchanged
    endpoint: Callable[[str], str] = _unchanged
    checks_response_body: bool = True
    renews_alerts: bool = False


def _discord_endpoint(url: str) -> str:
    parts = urlsplit(url)
    # Without this, Discord reports success before it has saved the message.
    query = dict(parse_qsl(parts.query), wait="true")
    # A copied URL selects an old version, whose Retry-After is in milliseconds.
    path = re.sub(r"^/api/(v[67]/)?webhooks/", "/api/v10/webhooks/", parts.path)
    return parts._replace(path=path, query=urlencode(query)).geturl()


def _telegram_url(url: str) -> str:
    parts = urlsplit(url)
    has_chat = "chat_id" in dict(parse_qsl(parts.query))
    if not (has_chat and parts.path.endswith("/sendMessage")):
        raise ValueError("expected a URL that ends in /botTOKEN/sendMessage?chat_id=ID")
    return url


def _ntfy_url(url: str) -> str:
    parts = urlsplit(url)
    path = parts.path.rstrip("/")
    if not re.search(r"/[-\w]{1,64}\Z", path, re.ASCII):
        raise ValueError("expected a URL that ends in /TOPIC")
    return url if path == parts.path else parts._replace(path=path).geturl()


def _ntfy_endpoint(url: str) -> str:
    # JSON is published at the root, with the topic in the body.
    parts = urlsplit(url)
    return parts._replace(path=parts.path.rpartition("/")[0] + "/").geturl()


def _alertmanager_url(url: str) -> str:
    parts = urlsplit(url)
    path = parts.path.rstrip("/").removesuffix(_ALERTMANAGER_PATH) + _ALERTMANAGER_PATH
    return parts._replace(path=path).geturl()


KINDS: Final[Mapping[str, Kind]] = {
    "webhook": Kind(
        payload=lambda sent: payloads.webhook_payload(sent.batch[0], sent.page_url),
        checks_response_body=False,
    ),
    "slack": Kind(
        payload=lambda sent: messages.slack_payload(sent.batch, sent.page_url),
        message_interval_s=1,
    ),
    "discord": Kind(
        payload=lambda sent: messages.discord_payload(sent.batch, sent.page_url),
        message_interval_s=2,
        endpoint=_discord_endpoint,
    ),
    "telegram": Kind(
        payload=lambda sent: messages.telegram_payload(
            sent.batch, sent.page_url, sent.url
        ),
        message_interval_s=3,
        normalise_url=_telegram_url,
    ),
    "teams": Kind(
        payload=lambda sent: messages.teams_payload(sent.batch, sent.page_url),
        # A workflow may post 25 cards in 5 minutes, and its webhook reports no excess.
        message_interval_s=13,
    ),
    "ntfy": Kind(
        payload=lambda sent: messages.ntfy_payload(sent.batch, sent.page_url, sent.url),
        message_interval_s=5,
        normalise_url=_ntfy_url,
        endpoint=_ntfy_endpoint,
    ),
    "email": Kind(
        payload=lambda sent: messages.email_payload(sent.batch, sent.page_url),
        message_interval_s=5,
        protocol="smtp",
    ),
    "alertmanager": Kind(
        payload=lambda sent: payloads.alertmanager_payload(
            sent.batch, sent.page_url, sent.now_ns
        ),
        normalise_url=_alertmanager_url,
        renews_alerts=True,
    ),
}
"""The kinds by their key in a rules file."""
