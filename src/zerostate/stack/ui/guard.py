"""Who may talk to the page and the query API: an ASGI middleware."""

from http.cookies import CookieError, SimpleCookie
from typing import Final
from urllib.parse import parse_qsl, urlencode, urlsplit

from starlette.datastructures import Headers
from starlette.requests import Request
from starlette.responses import PlainTextResponse, RedirectResponse, Response
from starlette.types import ASGIApp, Receive, Scope, Send

from zerostate._base.loopback import is_loopback
from zerostate.stack.access.ingest_auth import bearer_secret
from zerostate.stack.access.tokens import (
    Permission,
    Token,
    Tokens,
    session_of,
    token_for_everything,
)
from zerostate.stack.ui.sign_in import is_form, read_token, sign_in_page, wants_page

COOKIE_NAME: Final = "zerostate_access"
"""How the name of the cookie begins that stands for a token once a browser has shown it."""

WRITING_PATHS: Final = frozenset({"/api/zs/import"})
"""Routes that store something, for which a token must be allowed to write."""

_FORBIDDEN_HOST: Final = (
    "This server answers to localhost, 127.0.0.1 and [::1] only. Open it under one of "
    "these names, or start it with --host to serve other machines (with a token).\n"
)
_FORBIDDEN_ORIGIN: Final = "Requests from pages of another origin are refused.\n"
_UNAUTHORIZED: Final = (
    "A token is needed, in the header `Authorization: Bearer TOKEN`; commands take it "
    "from the variable ZEROSTATE_TOKEN. On the stack's machine, `zerostate token add NAME "
    "--{permission}` makes one.\n"
)


class AccessGuard:
    """Refuse requests that no browser or program of the operator's would send.

    Without tokens, which is for loopback, the danger is a page of somebody else's in the
    operator's own browser: one whose name was re-pointed at 127.0.0.1 (DNS rebinding) is
    told by its ``Host``, any other by its ``Origin``. With tokens, each request needs one.

    A browser shows the token once, in a form; it is given an ``HttpOnly``,
    ``SameSite=Strict`` cookie, from which the token cannot be had and which ends with it.
    Older addresses that end in ``?token=`` do the same.

    Lifespan events pass; WebSockets are refused, for nothing here speaks them.
    """

    def __init__(
        self,
        app: ASGIApp,
        *,
        host: str,
        token: str | None = None,
        tokens: Tokens | None = None,
        permission: Permission | None = None,
    ) -> None:
        """Stand before `app`.

        Args:
            app: Page and query API.
            host: Address that the server listens on, as the operator wrote it.
            token: One secret that every request must show.
            tokens: Those of which every request must show one, in place of `token`.
            permission: What the token must be allowed; None for what each route does.

        Raises:
            ValueError: `host` is not a loopback address and there is no token; an open page
                off loopback is never served by accident.
        """
        if token and tokens is None:
            tokens = Tokens(None, [token_for_everything(token)])
        if tokens is None and not is_loopback(host):
            raise ValueError(f"host {host!r} is not loopback, so a token is needed")
        self._app = app
        self._tokens = tokens
        self._permission = permission

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        """Answer for the app, or let the request through to it."""
        if scope["type"] == "lifespan":
            await self._app(scope, receive, send)
            return
        if scope["type"] != "http":
            await send({"type": "websocket.close", "code": 1008})
            return
        refusal = await self._check(Request(scope, receive))
        await (refusal or self._app)(scope, receive, send)

    async def _check(self, request: Request) -> Response | None:
        headers = request.headers
        hosts = headers.getlist("host")
        host = hosts[0] if len(hosts) == 1 else ""
        if self._tokens is None and not is_loopback(_host_name(host)):
            return PlainTextResponse(_FORBIDDEN_HOST, 403)
        origin = headers.get("origin")
        if origin is not None and not _same_host(origin, host):
            return PlainTextResponse(_FORBIDDEN_ORIGIN, 403)
        if self._tokens is None:
            return None
        return await self._check_token(self._tokens, request, host)

    async def _check_token(
        self, tokens: Tokens, request: Request, host: str
    ) -> Response | None:
        cookie = cookie_name(request.scope["scheme"], host)
        token = tokens.find(bearer_secret(request.headers)) or tokens.find_session(
            _read_cookie(request.headers, cookie)
        )
        if token is not None:
            return _check_permission(token, request, self._permission)
        shown = next((value for name, value in _query(request) if name == "token"), "")
        if is_form(request):
            shown = await read_token(request)
        elif request.method not in {"GET", "HEAD"}:
            shown = ""
        if shown and tokens.find(shown):
            return _remember(request, cookie, shown)
        if wants_page(request):
            return sign_in_page(was_wrong=bool(shown))
        needed = self._permission or "read"
        return PlainTextResponse(
            _UNAUTHORIZED.format(permission=needed),
            401,
            headers={"WWW-Authenticate": "Bearer"},
        )


def _check_permission(
    token: Token, request: Request, needed: Permission | None
) -> Response | None:
    if needed is None:
        needed = "write" if request.scope["path"] in WRITING_PATHS else "read"
    if needed in token.permissions:
        return None
    return PlainTextResponse(
        f"The token {token.name} may not {needed} here. `zerostate token add NAME "
        f"--{needed}` makes one that may.\n",
        403,
    )


def _remember(request: Request, cookie: str, secret: str) -> Response:
    """Send a browser to the same address without the token, and give it a cookie."""
    rest = urlencode([pair for pair in _query(request) if pair[0] != "token"])
    # One leading slash: "//host/" would be read as an address elsewhere.
    path = "/" + request.scope["path"].lstrip("/\\")
    response = RedirectResponse(f"{path}?{rest}" if rest else path, 303)
    response.headers["Cache-Control"] = "no-store"
    response.set_cookie(
        cookie,
        session_of(secret),
        httponly=True,
        samesite="strict",
        secure=request.scope["scheme"] == "https",
    )
    return response


def _query(request: Request) -> list[tuple[str, str]]:
    return parse_qsl(request.scope["query_string"].decode("latin-1"))


def cookie_name(scheme: str, host: str) -> str:
    """Return the name of the cookie for a server that browsers know as `host`.

    Browsers send a cookie to all ports of a host, so that each stack there needs a name of
    its own.
    """
    try:
        port = urlsplit(f"//{host}").port
    except ValueError:
        port = None
    return f"{COOKIE_NAME}_{port or (443 if scheme == 'https' else 80)}"


def _host_name(host: str) -> str:
    """Return the name in a ``Host`` header (RFC 9110, section 7.2), or ''."""
    try:
        parts = urlsplit(f"//{host}")
        _ = parts.port
    except ValueError:
        return ""
    whole = parts.netloc == host and parts.username is None
    return (parts.hostname or "") if whole else ""


def _same_host(origin: str, host: str) -> bool:
    """Tell whether `origin` (RFC 6454, section 7) names host and port of `host`.

    The scheme is not compared: a proxy may speak TLS for us. ``null`` never matches.
    """
    scheme, separator, authority = origin.partition("://")
    default = {"http": ":80", "https": ":443"}.get(scheme.lower(), "")
    if not separator or not default or not host:
        return False
    return authority.lower().removesuffix(default) == host.lower().removesuffix(default)


def _read_cookie(headers: Headers, name: str) -> str:
    try:
        morsel = SimpleCookie(headers.get("cookie", "")).get(name)
    except CookieError:
        return ""
    return morsel.value if morsel else ""
