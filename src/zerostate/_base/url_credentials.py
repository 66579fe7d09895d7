"""The credentials in a URL: their removal for display, and the headers for a proxy's password and a stack's token."""

import base64
import re
from typing import Final
from urllib.parse import unquote_to_bytes, urlsplit

TOKEN_HEADER: Final = "ZeroState-Token"  # noqa: S105  # not a secret
"""Carries the token if ``Authorization`` has the password of a proxy."""

_PARTS: Final = re.compile(r"([\w+.-]+://|)(.*@|)([^?]*)(.*)", re.DOTALL)
"""The user extends to the last ``@``, because a password may have an unescaped slash."""


def without_credentials(url: str) -> str:
    """Return a URL for display, without its user, password and query. It may be malformed."""
    return _replace_credentials(url, user="", query="")


def mask_credentials(url: str) -> str:
    """Return a URL like `without_credentials`, but with ``***`` where something is removed."""
    return _replace_credentials(url, user="***@", query="?***")


def _replace_credentials(url: str, *, user: str, query: str) -> str:
    parts: tuple[str, ...] = _PARTS.findall(url)[0]
    scheme, own_user, address, own_query = parts
    if "?" in own_user:
        # The password has a "?" or the query has an "@", so either side may be secret.
        return scheme + user.removesuffix("@")
    return scheme + (own_user and user) + address + (own_query and query)


def credential_headers(url: str, token: str) -> dict[str, str]:
    """Return the headers for a token, and for the user and the password of a valid URL."""
    parts = urlsplit(url)
    if parts.username is None:
        return {"Authorization": f"Bearer {token}"} if token else {}
    pair = unquote_to_bytes(f"{parts.username}:{parts.password or ''}")
    headers = {"Authorization": f"Basic {base64.b64encode(pair).decode()}"}
    return headers | {TOKEN_HEADER: token} if token else headers
