"""ASGI middleware for serving behind a reverse proxy."""

import ipaddress
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Final, final
from urllib.parse import urlsplit

from starlette.datastructures import Headers, MutableHeaders
from starlette.types import ASGIApp, Message, Receive, Scope, Send

from zerostate._base.loopback import is_loopback
from zerostate.stack.server.public_url import has_prefix, is_ambiguous, is_valid_prefix

_PREFIX_KEY: Final = "zerostate.prefix"
_HOSTS_KEY: Final = "zerostate.public_hosts"
_CLIENT_KEY: Final = "zerostate.forwarded_client"
_USER_KEY: Final = "zerostate.forwarded_user"

MAX_USER_CHARS: Final = 320
"""Maximum length of a user name, which fits any email address."""

_Address = ipaddress.IPv4Address | ipaddress.IPv6Address


@dataclass(frozen=True, slots=True)
class ForwardedUser:
    """The user that a proxy has authenticated, or the reason why the header was ignored."""

    name: str = ""
    problem: str = ""


def forwarded_user(scope: Scope) -> ForwardedUser:
    user: ForwardedUser = scope.get(_USER_KEY, ForwardedUser())
    return user


def forwarded_client(scope: Scope) -> str:
    """Return the client's IP address according to the trusted proxies, or ''."""
    client: str = scope.get(_CLIENT_KEY, "")
    return client


def path_prefix(scope: Scope) -> str:
    """Return the sub-path under which the client reaches the stack, or ''."""
    prefix: str = scope.get(_PREFIX_KEY, "")
    return prefix


def public_hosts(scope: Scope) -> Sequence[str]:
    """Return the ``host[:port]`` values under which a proxy serves the stack."""
    hosts: Sequence[str] = scope.get(_HOSTS_KEY, ())
    return hosts


@final
class BehindProxy:
    """Middleware that applies the public URL and the headers of trusted proxies.

    Trust depends only on the TCP peer, never on ``X-Forwarded-For``.

    ``Host`` is never rewritten: after DNS rebinding, a malicious page connects from
    loopback and can set ``X-Forwarded-Host``, but not ``Host``.
    """

    def __init__(
        self,
        app: ASGIApp,
        public_url: str,
        trusted_proxies: Sequence[str],
        user_header: str = "",
    ) -> None:
        self._app = app
        self._user_header = user_header.lower()
        self._public = urlsplit(public_url.rstrip("/"))
        self._trusted = [
            ipaddress.ip_network(proxy, strict=False) for proxy in trusted_proxies
        ]

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        if scope["type"] != "http":
            await self._app(scope, receive, send)
            return
        headers = Headers(scope=scope)
        peer = _address((scope.get("client") or ("",))[0])
        is_trusted = self._is_trusted(peer)
        scope = {
            **scope,
            _USER_KEY: self._user(headers, peer),
            _CLIENT_KEY: self._client(headers) if is_trusted else "",
        }
        forwarded = _forwarded(headers) if is_trusted else {}
        if not (forwarded or self._public.netloc):
            await self._app(scope, receive, send)
            return
        may_be_view = is_ambiguous(scope["path"], self._public.path)
        scope = self._public_scope(scope, forwarded)

        async def send_prefixed(message: Message) -> None:
            if message["type"] == "http.response.start":
                response_headers = MutableHeaders(scope=message)
                _prefix_headers(response_headers, path_prefix(scope))
                if may_be_view:
                    _keep_browser_path(response_headers, self._public.path)
            await send(message)

        await self._app(scope, receive, send_prefixed)

    def _is_trusted(self, peer: _Address | None) -> bool:
        return peer is not None and any(peer in network for network in self._trusted)

    def _client(self, headers: Headers) -> str:
        """Return the last untrusted address; the client can forge those before it."""
        address = None
        for hop in reversed(",".join(headers.getlist("x-forwarded-for")).split(",")):
            address = _address(hop)
            if not self._is_trusted(address):
                break
        return str(address or "")

    def _user(self, headers: Headers, peer: _Address | None) -> ForwardedUser:
        values = headers.getlist(self._user_header) if self._user_header else []
        if not any(values):
            return ForwardedUser()
        if peer is None or not self._is_trusted(peer):
            return ForwardedUser(problem="user header from an untrusted address")
        host = host_name(headers.get("host", ""))
        if peer.is_loopback and not (
            host == self._public.hostname or is_loopback(host)
        ):
            # DNS rebinding, in a browser on the stack's host.
            return ForwardedUser(
                problem="user header with a Host other than the public URL's"
            )
        if len(values) > 1:
            # The proxy added its header without removing the client's.
            return ForwardedUser(problem="duplicate user header")
        name = values[0].encode("latin-1").decode(errors="backslashreplace").strip()
        if not 0 < len(name) <= MAX_USER_CHARS:
            return ForwardedUser(problem="blank or overlong user header")
        return ForwardedUser(name)

    def _public_scope(self, scope: Scope, forwarded: dict[str, str]) -> Scope:
        public = self._public
        host = forwarded.get("host") or Headers(scope=scope).get("host", "")
        hosts = [host, public.netloc]
        if "port" in forwarded:
            hosts.append(f"{host}:{forwarded['port']}")
        scope[_HOSTS_KEY] = hosts
        if forwarded.get("proto") == "https" or (
            public.scheme == "https" and host in {public.netloc, public.hostname}
        ):
            scope["scheme"] = "https"
        prefix = public.path or forwarded.get("prefix", "").rstrip("/")
        scope[_PREFIX_KEY] = prefix if is_valid_prefix(prefix) else ""
        # Direct requests, and proxies that do not strip the prefix.
        if public.path and has_prefix(scope["path"], public.path):
            scope["path"] = scope["path"].removeprefix(public.path) or "/"
            if raw_path := scope.get("raw_path"):
                scope["raw_path"] = raw_path.removeprefix(public.path.encode()) or b"/"
        return scope


def host_name(host: str) -> str:
    """Return the name in a ``Host`` header (RFC 9110, section 7.2), or ''."""
    try:
        parts = urlsplit(f"//{host}")
        _ = parts.port
    except ValueError:
        return ""
    is_valid = parts.netloc == host and parts.username is None
    return (parts.hostname or "") if is_valid else ""


def _address(text: str) -> _Address | None:
    try:
        # A zone id is arbitrary text.
        address = ipaddress.ip_address(text.strip().partition("%")[0])
    except ValueError:
        return None
    # A dual-stack socket reports IPv4 peers as ::ffff:a.b.c.d.
    return getattr(address, "ipv4_mapped", None) or address


def _forwarded(headers: Headers) -> dict[str, str]:
    """Return the ``X-Forwarded-*`` headers that describe the public URL, by suffix."""
    return {
        # In a chain of proxies, the first value is from the one facing the client.
        name: value.partition(",")[0].strip()
        for name in ("proto", "host", "port", "prefix")
        if (value := headers.get(f"x-forwarded-{name}"))
    }


def _keep_browser_path(headers: MutableHeaders, prefix: str) -> None:
    """Make a redirect to the same page relative, because only the browser knows its path."""
    path, separator, query = headers.get("location", "").partition("?")
    if path == f"{prefix}/":
        last_segment = prefix.rpartition("/")[2]
        headers["location"] = f"./{last_segment}{separator}{query}"


def _prefix_headers(headers: MutableHeaders, prefix: str) -> None:
    """Move redirects and preloads, all of which target the stack itself, under `prefix`."""
    if location := headers.get("location"):
        target = urlsplit(location)
        path = f"{prefix}/{target.path.lstrip('/')}"
        headers["location"] = f"{path}?{target.query}" if target.query else path
    if link := headers.get("link"):
        headers["link"] = link.replace("</", f"<{prefix}/")
