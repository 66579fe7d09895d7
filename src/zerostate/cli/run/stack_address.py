"""The request with which ``zerostate run`` asks a stack for its OTLP receiver."""

import json
import os
from http import HTTPStatus
from typing import Final
from urllib.parse import urlsplit

from zerostate._base.url_credentials import credential_headers, without_credentials
from zerostate.errors import ConfigError

ABOUT_PATH: Final = "/api/zs/about"

DISCOVERY_TIMEOUT_S: Final = 2.0

LOOPBACK_CONNECT_TIMEOUT_S: Final = 0.25
"""Windows takes two seconds to report that nothing listens on a local port."""


def request_headers(ui_url: str) -> dict[str, str]:
    return credential_headers(ui_url, os.environ.get("ZEROSTATE_TOKEN", "").strip())


def receiver_in(ui_url: str, status: int, challenge: str, body: bytes) -> str | None:
    """Return the OTLP/HTTP endpoint in a response, or None if it is not a stack's.

    Args:
        challenge: The header ``WWW-Authenticate``.

    Raises:
        ConfigError: The stack does not reveal a receiver.
    """
    shown = without_credentials(ui_url)
    if status in {HTTPStatus.UNAUTHORIZED, HTTPStatus.FORBIDDEN}:
        needed = "a read token; set ZEROSTATE_TOKEN"
        if challenge.lower().startswith("basic"):
            needed = "a proxy's user and password; add them to --url"
        raise ConfigError(f"the stack at {shown} requires {needed}, or pass --endpoint")
    try:
        receiver = json.loads(body)["otlpHttp"]
    except (ValueError, KeyError, TypeError):
        return None
    if not receiver:
        raise ConfigError(
            f"the stack at {shown} has no OTLP/HTTP receiver; pass --endpoint"
        )
    # The stack does not know its externally visible host name.
    host, reported = urlsplit(ui_url).hostname or "", urlsplit(str(receiver))
    return f"{reported.scheme}://{f'[{host}]' if ':' in host else host}:{reported.port}"
