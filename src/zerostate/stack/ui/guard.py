"""ASGI middleware for access control of the web UI and the query API."""

import ipaddress
from collections.abc import Callable, Collection
from functools import partial
from typing import Final
from urllib.parse import parse_qsl, urlencode, urlsplit

from starlette.requests import Request
from starlette.responses import PlainTextResponse, RedirectResponse, Response
from starlette.types import ASGIApp, Receive, Scope, Send

from zerostate._base.loopback import is_loopback
from zerostate._base.url_credentials import TOKEN_HEADER
from zerostate.stack.access.audit import AuditLog, attach
from zerostate.stack.access.denials import attach_denials
from zerostate.stack.access.ingest_auth import bearer_secret, expiry_message
from zerostate.stack.access.tokens import (
    Permission,
    Token,
    Tokens,
    full_access_token,
    session_of,
    session_of_candidate,
)
from zerostate.stack.server.reverse_proxy import (
    forwarded_client,
    forwarded_user,
    host_name,
    path_prefix,
    public_hosts,
)
from zerostate.stack.ui.sign_in import accepts_html, is_form, read_token, sign_in_page

COOKIE_NAME: Final = "zerostate_access"

WRITING_PATHS: Final = frozenset({"/api/zs/import"})

DELETION_PREFIX: Final = "/api/zs/delete"

TRIAGE_PREFIX: Final = "/api/zs/triage/"
"""Below this path, every method but GET and HEAD needs the triage permission."""

DESTINATIONS_PREFIX: Final = "/api/zs/destinations"
"""Likewise for the notify permission."""

_AUDITED_PREFIXES: Final = ("/api/", "/tempo/api/")

_PROXY_HEADERS: Final = ("forwarded", "via", "x-forwarded-", "x-real-ip")

_FORBIDDEN_HOST: Final = (
    "Invalid Host header. Use localhost, 127.0.0.1 or [::1], or start the server with "
    "--host to allow remote access (with a token).\n"
)
_FORBIDDEN_OPEN_HOST: Final = (
    "Invalid Host header. Without tokens, use localhost, an IP address or a name without "
    "dots, such as the container's. For other names, remove --open-all and use a token.\n"
)
_FORBIDDEN_ORIGIN: Final = "Cross-origin requests are not allowed.\n"
_FORBIDDEN_TYPE: Final = "The header `Content-Type: application/json` is required.\n"
_FOREIGN_SITES: Final = frozenset({"cross-site", "same-site"})

_FORBIDDEN_PROXY: Final = (
    "Changing destinations through a proxy requires a token. Run the command on the "
    "stack's host, or start the stack with --require-tokens and run "
    "`zerostate token add NAME --notify`."
)
_FORBIDDEN_REMOTE: Final = (
    "Without tokens, only clients in the stack's container may change destinations. "
    "Run the command there, for example with `docker exec`."
)
_FORBIDDEN_NOTIFY_HOST: Final = "Without tokens, changing destinations requires the host localhost, 127.0.0.1 or [::1]."
_UNAUTHORIZED: Final = (
    "A token is required in the header `Authorization: Bearer TOKEN`; the CLI reads it "
    "from ZEROSTATE_TOKEN. To create one, run `zerostate token add NAME "
    "--{permission}` on the stack's host.\n"
)


class AccessGuard:
    """Middleware that rejects cross-origin and unauthenticated requests.

    On loopback without tokens, the threat is a malicious site in the operator's
    browser. DNS rebinding is detected by the ``Host`` header, and other cross-origin
    requests by ``Origin``. If tokens are configured, every request needs one. A deletion
    always does, because other accounts and port forwards reach loopback too.

    A browser submits the token once, in the sign-in form or the older ``?token=``
    parameter. It receives an ``HttpOnly``, ``SameSite=Strict`` session cookie, which
    does not reveal the token and is valid only as long as the token is. A user whom
    `BehindProxy` has identified needs no token, and may only read, unless `triage_users`
    or `notify_users` allows more.

    Lifespan events pass through. WebSockets are unused and rejected.
    """

    def __init__(
        self,
        app: ASGIApp,
        *,
        host: str,
        token: str | None = None,
        tokens: Tokens | None = None,
        permission: Permission | None = None,
        audit: AuditLog | None = None,
        triage_users: Collection[str] = (),
        is_open: bool = False,
        notify_users: Collection[str] = (),
        deletion_tokens: Tokens | None = None,
    ) -> None:
        """Wrap `app`.

        Args:
            app: The web UI and query API.
            host: The configured listen address.
            token: A single secret that every request must present.
            tokens: The accepted tokens; overrides `token`.
            permission: The required permission, or None to derive it from the route.
            audit: Records sign-ins, failures and API requests.
            triage_users: The signed-in users who may triage; ``*`` stands for all.
            is_open: Without tokens, also serve other hosts, but let only loopback change
                destinations.
            notify_users: Like `triage_users`, for the notify permission.
            deletion_tokens: The tokens that are accepted for deletions if other requests
                need none. By default, nobody may delete then.

        Raises:
            ValueError: `host` is not a loopback address and no token is set, unless
                `is_open`. This prevents exposing an unauthenticated UI by accident.
        """
        if token and tokens is None:
            tokens = Tokens(None, [full_access_token(token)])
        if tokens is None and not (is_open or is_loopback(host)):
            raise ValueError(
                f"host {host!r} is not a loopback address, so a token is required"
            )
        self._app = app
        self._tokens = tokens
        self._deletion_tokens = (
            Tokens(None) if deletion_tokens is None else deletion_tokens
        )
        self._permission = permission
        self._audit = audit
        self._users = {
            "triage": frozenset(triage_users),
            "notify": frozenset(notify_users),
        }
        self._is_open = is_open

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        if scope["type"] == "lifespan":
            await self._app(scope, receive, send)
            return
        if scope["type"] != "http":
            await send({"type": "websocket.close", "code": 1008})
            return
        rejection = await self._check(Request(scope, receive))
        await (rejection or self._app)(scope, receive, send)

    async def _check(self, request: Request) -> Response | None:
        headers = request.headers
        hosts = headers.getlist("host")
        host = hosts[0] if len(hosts) == 1 else ""
        if self._tokens is None and not is_loopback(host_name(host)):
            if not self._is_open:
                return PlainTextResponse(_FORBIDDEN_HOST, 403)
            if not _is_outside_public_dns(host_name(host)):
                return PlainTextResponse(_FORBIDDEN_OPEN_HOST, 403)
        origin = headers.get("origin")
        own_hosts = (host, *public_hosts(request.scope))
        if origin is not None and not any(_same_host(origin, own) for own in own_hosts):
            return PlainTextResponse(_FORBIDDEN_ORIGIN, 403)
        if self._needed(request) == "notify" and (problem := _forgery_problem(request)):
            return PlainTextResponse(problem, 403)
        tokens = self._tokens
        if tokens is None and self._needed(request) == "delete":
            tokens = self._deletion_tokens
        if tokens is None:
            return self._authorize(request, partial(self._anonymous_denial, request))
        return await self._authenticate(tokens, request, host)

    def _authorize(
        self, request: Request, explain: Callable[[Permission], str], **identity: str
    ) -> Response | None:
        """Admit a request, unless `explain` returns why its permission is denied."""
        needed = self._needed(request)
        if denial := explain(needed):
            self._record_failure(request, f"no {needed} permission", **identity)
            return PlainTextResponse(f"{denial}\n", 403)
        attach_denials(request.scope, explain)
        self._admit(request, identity)
        return None

    def _anonymous_denial(self, request: Request, permission: Permission) -> str:
        if permission != "notify":
            return ""
        peer = request.client.host if request.client else ""
        is_remote = not is_loopback(peer)
        if self._is_open and is_remote:
            return _FORBIDDEN_REMOTE
        is_proxied = any(name.startswith(_PROXY_HEADERS) for name in request.headers)
        if is_proxied or is_remote:
            return _FORBIDDEN_PROXY
        if not is_loopback(host_name(request.headers["host"])):
            return _FORBIDDEN_NOTIFY_HOST
        return ""

    async def _authenticate(
        self, tokens: Tokens, request: Request, host: str
    ) -> Response | None:
        cookie = cookie_name(request.scope["scheme"], host)
        bearer = request.headers.get(TOKEN_HEADER) or bearer_secret(request.headers)
        user = forwarded_user(request.scope)
        # A proxy may pass on its own bearer token, so an unknown one is not an error.
        token = tokens.find(bearer)
        if token is None and user.name:
            return self._authorize_user(request, user.name)
        session = request.cookies.get(cookie, "")
        if token := token or tokens.find_session(session):
            explain = partial(_token_denial, token)
            return self._authorize(request, explain, token=token.name)
        secret = await _submitted_secret(request)
        if secret and (token := tokens.find(secret)):
            needed = self._needed(request)
            if needed not in token.permissions and accepts_html(request):
                # Its cookie would replace the form with a 403 until the browser exits.
                self._record_failure(
                    request, f"no {needed} permission", token=token.name
                )
                return sign_in_page(lacks=needed)
            if self._audit:
                self._audit.sign_in(_actor(request, token=token.name))
            return _start_session(request, cookie, secret)
        if secret or bearer:
            session = session_of_candidate(secret or bearer)
        return self._reject(
            request,
            tokens.find_expired(session),
            has_credentials=bool(secret or bearer or session),
            is_sign_in=bool(secret),
        )

    def _reject(
        self,
        request: Request,
        expired: Token | None,
        *,
        has_credentials: bool,
        is_sign_in: bool,
    ) -> Response:
        user = forwarded_user(request.scope)
        if expired:
            self._record_failure(request, "expired token", token=expired.name)
        elif user.problem or has_credentials:
            self._record_failure(request, user.problem or "invalid token")
        elif not accepts_html(request):
            self._record_failure(request, "no credentials")
        if accepts_html(request):
            return sign_in_page(
                invalid_token=is_sign_in, is_expired=bool(expired), note=user.problem
            )
        message = _UNAUTHORIZED.format(permission=self._needed(request))
        if expired:
            message = f"The {expiry_message(expired)}.\n"
        elif user.problem:
            message = f"Single sign-on failed: {user.problem}. {message}"
        return PlainTextResponse(message, 401, headers={"WWW-Authenticate": "Bearer"})

    def _authorize_user(self, request: Request, user: str) -> Response | None:
        # Unlike the stack's cookie, the proxy's may be sent with another site's
        # requests, and those for images and scripts have no Origin.
        headers = request.headers
        is_foreign = headers.get("sec-fetch-site") in _FOREIGN_SITES
        if is_foreign and headers.get("sec-fetch-dest") != "document":
            return PlainTextResponse(_FORBIDDEN_ORIGIN, 403)
        if self._audit:
            self._audit.sign_in(_actor(request, user=user))
        return self._authorize(request, partial(self._user_denial, user), user=user)

    def _user_denial(self, user: str, permission: Permission) -> str:
        users = self._users.get(permission)
        if permission == "read" or (users and not users.isdisjoint((user, "*"))):
            return ""
        remedy = "" if users is None else f" Or add the user to --{permission}-user."
        return (
            f"The signed-in user lacks the {permission} permission. Use the CLI with a "
            f"token from `zerostate token add NAME --{permission}`.{remedy}"
        )

    def _needed(self, request: Request) -> Permission:
        path = request.scope["path"]
        if self._permission:
            return self._permission
        if path.startswith(DELETION_PREFIX):
            return "delete"
        if request.method not in {"GET", "HEAD"}:
            if path.startswith(TRIAGE_PREFIX):
                return "triage"
            if path.startswith(DESTINATIONS_PREFIX):
                return "notify"
        return "write" if path in WRITING_PATHS else "read"

    def _admit(self, request: Request, identity: dict[str, str]) -> None:
        actor = _actor(request, **identity)
        attach(request.scope, self._audit, actor)
        if self._audit is None:
            return
        # These changes have separate entries, without the text of the request.
        is_change = self._needed(request) in {"triage", "notify"}
        is_query = self._permission is None and not is_change
        if is_query and request.scope["path"].startswith(_AUDITED_PREFIXES):
            self._audit.query(actor, request.scope)

    def _record_failure(self, request: Request, reason: str, **identity: str) -> None:
        if self._audit:
            self._audit.failure(_actor(request, **identity), reason)


def _token_denial(token: Token, permission: Permission) -> str:
    if permission in token.permissions:
        return ""
    # In the web UI, a token without the read permission cannot sign in.
    options = "--read --notify" if permission == "notify" else f"--{permission}"
    return (
        f"Token {token.name} lacks the {permission} permission. To create a token that "
        f"has it, run `zerostate token add NAME {options}`."
    )


def _forgery_problem(request: Request) -> str:
    """Return why another site's page may have sent a request, even without ``Origin``."""
    if request.headers.get("sec-fetch-site") in _FOREIGN_SITES:
        return _FORBIDDEN_ORIGIN
    # Other origins cannot send this type without a preflight request, which is rejected.
    media_type = request.headers.get("content-type", "").partition(";")[0]
    return "" if media_type.strip().lower() == "application/json" else _FORBIDDEN_TYPE


def _is_outside_public_dns(name: str) -> bool:
    """Return whether `name` is an IP address or a single label, which no website can rebind."""
    try:
        ipaddress.ip_address(name)
    except ValueError:
        return bool(name) and "." not in name
    return True


def _actor(request: Request, **identity: str) -> dict[str, str]:
    """Return the audit log fields that identify the sender of a request."""
    actor = {**identity, "peer": request.client.host if request.client else ""}
    if client := forwarded_client(request.scope):
        actor["client"] = client
    return actor


async def _submitted_secret(request: Request) -> str:
    if is_form(request):
        return await read_token(request)
    if request.method not in {"GET", "HEAD"}:
        return ""
    return next((value for name, value in _query(request) if name == "token"), "")


def _start_session(request: Request, cookie: str, secret: str) -> Response:
    """Set the session cookie and redirect to the same URL without the token."""
    rest = urlencode([pair for pair in _query(request) if pair[0] != "token"])
    # Keep one leading slash: "//host/" would be an open redirect.
    path = "/" + request.scope["path"].lstrip("/\\")
    response = RedirectResponse(f"{path}?{rest}" if rest else path, 303)
    response.headers["Cache-Control"] = "no-store"
    response.set_cookie(
        cookie,
        session_of(secret),
        path=path_prefix(request.scope) or "/",
        httponly=True,
        samesite="strict",
        # The origin reveals TLS even if the proxy sends no X-Forwarded-Proto.
        secure=request.scope["scheme"] == "https"
        or request.headers.get("origin", "").startswith("https://"),
    )
    return response


def _query(request: Request) -> list[tuple[str, str]]:
    return parse_qsl(request.scope["query_string"].decode("latin-1"))


def cookie_name(scheme: str, host: str) -> str:
    """Return the session cookie name for the ``Host`` header value `host`.

    Cookies are shared by all ports of a host, so the name includes the port.
    """
    try:
        port = urlsplit(f"//{host}").port
    except ValueError:
        port = None
    return f"{COOKIE_NAME}_{port or (443 if scheme == 'https' else 80)}"


def _same_host(origin: str, host: str) -> bool:
    """Return whether `origin` (RFC 6454, section 7) has the host and port of `host`.

    The scheme is ignored because a proxy may terminate TLS. ``null`` never matches.
    """
    scheme, separator, authority = origin.partition("://")
    default = {"http": ":80", "https": ":443"}.get(scheme.lower(), "")
    if not separator or not default or not host:
        return False
    return authority.lower().removesuffix(default) == host.lower().removesuffix(default)
