"""The sign-in form for token authentication."""

import base64
import hashlib
import html
from contextlib import aclosing
from typing import Final
from urllib.parse import parse_qs

from starlette.requests import ClientDisconnect, Request
from starlette.responses import HTMLResponse

MAX_FORM_BYTES: Final = 4096
"""Maximum form body size; the form has only the token field."""

_STYLE: Final = """
:root { color-scheme: light dark; font: 16px/1.5 system-ui, sans-serif }
body { max-width: 26rem; margin: 15vh auto; padding: 0 1rem }
input, button { font: inherit; box-sizing: border-box; width: 100%; padding: .5rem }
button { margin-top: .75rem }
"""

_PAGE: Final = """<!doctype html>
<html lang="en">
<meta charset="utf-8">
<meta name="viewport" content="width=device-width">
<title>Sign in to ZeroState</title>
<style>{style}</style>
<h1>ZeroState</h1>{note}
<form method="post">
<p><label for="token">{label}</label></p>
<input id="token" name="token" type="password" autocomplete="current-password" required autofocus>
<button>Sign in</button>
</form>
<p>To create a token, run this on the stack's host: <code>zerostate token add NAME --read</code></p>
</html>
"""


def _headers() -> dict[str, str]:
    style = base64.b64encode(hashlib.sha256(_STYLE.encode()).digest()).decode()
    return {
        "Cache-Control": "no-store",
        "Content-Security-Policy": f"default-src 'none'; style-src 'sha256-{style}'; "
        "base-uri 'none'; form-action 'self'; frame-ancestors 'none'",
        "Referrer-Policy": "same-origin",
        "WWW-Authenticate": "Bearer",
        "X-Content-Type-Options": "nosniff",
    }


def sign_in_page(
    *,
    invalid_token: bool = False,
    is_expired: bool = False,
    lacks: str = "",
    note: str = "",
) -> HTMLResponse:
    """Return the sign-in form, which posts back to the current URL.

    `lacks` is the permission that the submitted token is missing, and `note` the reason
    why single sign-on failed.
    """
    label = "Invalid token." if invalid_token else "Token"
    if is_expired:
        label = "The token has expired. Enter a new one."
    elif lacks:
        label = f"The token lacks the {lacks} permission. Enter another one."
    note = note and f"<p>Single sign-on failed: {html.escape(note)}.</p>"
    page = _PAGE.format(style=_STYLE, label=label, note=note)
    return HTMLResponse(page, 401, headers=_headers())


def accepts_html(request: Request) -> bool:
    return "text/html" in request.headers.get("accept", "")


def is_form(request: Request) -> bool:
    media_type = request.headers.get("content-type", "").partition(";")[0].strip()
    return (
        request.method == "POST"
        and media_type.lower() == "application/x-www-form-urlencoded"
        and accepts_html(request)
    )


async def read_token(request: Request) -> str:
    """Return the submitted token, or an empty string if it is missing or the form is too large."""
    body = b""
    try:
        async with aclosing(request.stream()) as parts:
            async for part in parts:
                body += part
                if len(body) > MAX_FORM_BYTES:
                    return ""
    except ClientDisconnect:
        return ""
    fields = parse_qs(body.decode("latin-1"))
    return fields.get("token", [""])[0].strip()
