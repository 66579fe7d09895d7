"""The credentials in the URL of a stack: a proxy's user and password, and the stack's token."""

import base64
import re
from typing import Final
from urllib.parse import unquote_to_bytes, urlsplit

TOKEN_HEADER: Final = "ZeroState-Token"  # noqa: S105  # not a secret
"""Carries the token if ``Authorization`` has the password of a proxy."""

_USER: Final = re.compile(r"^(\w+://)?.*@", re.DOTALL)
"""Up to the last ``@``, because a password may have an unescaped slash."""


def without_credentials(url: str) -> str:
    """Return a URL for display, without its user, password and query. It may be malformed."""
    return _USER.sub(r"\1", url).partition("?")[0]


def credential_headers(url: str, token: str) -> dict[str, str]:
    """Return the headers for a token, and for the user and the password of a valid URL."""
    parts = urlsplit(url)
    if parts.username is None:
        return {"Authorization": f"Bearer {token}"} if token else {}
    pair = unquote_to_bytes(f"{parts.username}:{parts.password or ''}")
    headers = {"Authorization": f"Basic {base64.b64encode(pair).decode()}"}
    return headers | {TOKEN_HEADER: token} if token else headers
