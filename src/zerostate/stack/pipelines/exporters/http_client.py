"""The HTTP client of the exporters and of notifications."""

import asyncio
import logging
import ssl
from collections.abc import Callable, Mapping
from contextvars import ContextVar
from functools import partial
from importlib.metadata import version
from typing import TYPE_CHECKING, Any, Final, NamedTuple, final
from urllib.parse import SplitResult, urlsplit

from zerostate._base.loopback import is_loopback
from zerostate._base.no_proxy import is_exempt
from zerostate._base.retry_after import parse_retry_after
from zerostate.stack.pipelines.exporters.sending import RetryableError
from zerostate.stack.pipelines.exporters.tls import ClientTlsSettings

if TYPE_CHECKING:
    import httpx

_MAX_RESPONSE_BYTES: Final = 65_536

_MAX_HOPS: Final = 5
"""Maximum number of requests in a chain of redirects, which ends a loop."""

_IS_POSTING: Final = ContextVar("is_posting", default=False)

# httpx logs the URL of each request, which can contain secrets.
logging.getLogger("httpx").addFilter(lambda _: not _IS_POSTING.get())


class Reply(NamedTuple):
    """A response, with the start of its body and the delay that it asks for."""

    status: int
    is_success: bool
    body: bytes
    retry_after_s: float
    content_type: str


@final
class HttpClient:
    """Posts to one URL. Error messages contain only its `origin`, which is no secret."""

    def __init__(
        self,
        url: str,
        *,
        headers: Mapping[str, str],
        tls: ClientTlsSettings,
        proxy_url: str,
        timeout_s: float,
        follows_redirects: bool = True,
        check_peer: Callable[[str], None] | None = None,
    ) -> None:
        """Load the certificates, which blocks. A timeout of 0 is none.

        Without `follows_redirects`, a redirect is returned like any other response.
        `check_peer` receives the IP address of each direct connection before anything is
        sent; `post` passes on what it raises.

        Raises:
            ConfigError: A certificate or a key is unreadable or invalid.
        """
        import httpx  # noqa: PLC0415  # lazy: the import takes 250 ms

        parts = urlsplit(url)
        self.origin: Final = origin_of(url)
        self._url, self._timeout_s = url, timeout_s
        name = tls.server_name_override
        self._follows_redirects = follows_redirects
        self._extensions: dict[str, object] = {"sni_hostname": name} if name else {}
        proxy = proxy_url or _default_proxy(parts)
        if check_peer and not proxy:
            self._extensions["trace"] = partial(_check_connection, check_peer)
        self._client = httpx.AsyncClient(
            headers={"User-Agent": f"zerostate/{version('zerostate')}", **headers},
            timeout=None,  # noqa: S113  # `post` applies an overall timeout
            verify=_trust(tls) if parts.scheme == "https" else False,
            proxy=proxy,
            # httpx ignores the IPv4 networks in NO_PROXY, and fails on IPv6 networks.
            trust_env=False,
        )
        # The last is raised for invalid Punycode.
        self._errors = httpx.HTTPError, httpx.InvalidURL, UnicodeError

    async def post(self, content: bytes, headers: Mapping[str, str]) -> Reply:
        """Return the response, after any redirects that keep the method and the origin.

        Raises:
            RetryableError: There was no response, or it is another redirect.
        """
        token = _IS_POSTING.set(True)
        try:
            async with asyncio.timeout(self._timeout_s or None):
                response, body = await self._follow(content, headers)
        except TimeoutError as error:
            raise RetryableError(f"request to {self.origin} timed out") from error
        except self._errors as error:
            cause = str(error).replace(self._url, self.origin) or type(error).__name__
            if "CERTIFICATE_VERIFY_FAILED" in cause:
                cause += "; set tls.ca_file to the CA certificate that signed it"
            raise RetryableError(f"cannot reach {self.origin}: {cause}") from error
        finally:
            _IS_POSTING.reset(token)
        if self._follows_redirects and (redirect := response.next_request):
            # The data stays queued, so that it is sent once the endpoint is corrected.
            raise RetryableError(
                f"{self.origin} responded with {response.status_code}, a redirect to "
                f"{origin_of(redirect.url)} that is not followed; "
                "check the endpoint and the credentials"
            )
        delay_s = parse_retry_after(response.headers.get("Retry-After", ""))
        content_type = response.headers.get("Content-Type", "")
        return Reply(
            response.status_code, response.is_success, body, delay_s or 0, content_type
        )

    async def aclose(self) -> None:
        await self._client.aclose()

    async def _follow(
        self, content: bytes, headers: Mapping[str, str]
    ) -> tuple["httpx.Response", bytes]:
        url: httpx.URL | str = self._url
        hops = 0
        while True:
            hops += 1
            async with self._client.stream(
                "POST",
                url,
                content=content,
                headers=headers,
                extensions=self._extensions,
            ) as response:
                body = b""
                async for part in response.aiter_bytes():
                    body += part
                    if len(body) > _MAX_RESPONSE_BYTES:
                        break
            # A GET would lose the data, and another origin would see the credentials.
            target = response.next_request if self._follows_redirects else None
            if not target or target.method != "POST" or hops == _MAX_HOPS:
                return response, body
            if origin_of(target.url) != origin_of(response.url):
                return response, body
            url = response.url.copy_with(raw_path=target.url.raw_path)


async def _check_connection(
    check_peer: Callable[[str], None], event: str, details: Mapping[str, Any]
) -> None:
    """Handle an event of httpcore's ``trace`` extension."""
    if event == "connection.connect_tcp.complete":
        stream = details["return_value"]
        try:
            check_peer(stream.get_extra_info("server_addr")[0])
        except Exception:
            await stream.aclose()
            raise


def origin_of(address: "httpx.URL | str") -> str:
    """Return `address` without the user, path and query, which can contain secrets."""
    url = urlsplit(str(address))
    return f"{url.scheme}://{url.netloc.rpartition('@')[2]}"


def _default_proxy(url: SplitResult) -> str | None:
    """Return the proxy that the environment or the system's settings select for `url`."""
    from urllib.request import getproxies  # noqa: PLC0415  # lazy, like httpx

    host, proxies = url.hostname or "", getproxies()
    port = url.port or (443 if url.scheme == "https" else 80)
    proxy = proxies.get(url.scheme) or proxies.get("all")
    # As in Go, the proxy variables do not apply to this machine.
    if not proxy or is_loopback(host) or is_exempt(proxies.get("no", ""), host, port):
        return None
    return proxy if "://" in proxy else f"http://{proxy}"


def _trust(tls: ClientTlsSettings) -> ssl.SSLContext | bool:
    """Return the TLS context, or True for httpx's bundle if the system has no CAs."""
    context, paths = tls.context(), ssl.get_default_verify_paths()
    has_authorities = paths.cafile or paths.capath or context.get_ca_certs()
    return context if has_authorities or tls != ClientTlsSettings() else True
