"""The search for a stack that starts after the traced program."""

import os
from collections.abc import Callable
from contextlib import closing
from dataclasses import dataclass
from pathlib import Path
from typing import Final, final
from urllib.parse import urlsplit

from zerostate._base.loopback import is_loopback
from zerostate._base.url_credentials import without_credentials
from zerostate.cli.run import stack_address
from zerostate.cli.run.messages import note
from zerostate.cli.run.settings import RunSettings
from zerostate.errors import ConfigError
from zerostate.telemetry.export import FileTarget, TlsConfig
from zerostate.telemetry.export.awaited import AwaitedReceiver
from zerostate.telemetry.export.batch import ExportSuccess, Outcome, Transport
from zerostate.telemetry.export.transports.http_connection import (
    HttpConnection,
    HttpResponse,
)

_FOUND: Final = "found"
_REFUSED: Final = "refused"


@final
class LateStack:
    """The stack that did not respond when the run started.

    The processes of a run share what they have learnt as files beside the printed spans.
    """

    def __init__(self, settings: RunSettings) -> None:
        self._url = settings.awaited_url
        self._directory = Path(settings.span_file).parent
        # Read now, because the program may change its environment.
        self._headers = stack_address.request_headers(self._url)
        self.receiver: Final = AwaitedReceiver(self._find, settings.searched_s)
        self.is_serving = False

    @property
    def shown_url(self) -> str:
        return without_credentials(self._url)

    @property
    def is_found(self) -> bool:
        """Whether any process of the run exports to the stack."""
        return (self._directory / _FOUND).exists()

    def replaces_tree(self) -> bool:
        """Return whether spans need not be printed. A script's one trace is printed in full."""
        return self.is_serving and bool(self.receiver.url)

    def _find(self) -> str:
        try:
            response = self._request()
            challenge = response.headers.get("www-authenticate", "")
            url = stack_address.receiver_in(
                self._url, response.status, challenge, response.body
            )
        except (OSError, ValueError):
            return ""
        except ConfigError as error:
            self._note_once(_REFUSED, str(error))
            return ""
        if url:
            self._note_once(_FOUND, f"exporting to the stack at {self.shown_url}")
        return url or ""

    def _request(self) -> HttpResponse:
        # Not `http.client`: a fork during its import would leave a lock held in the child.
        parts = urlsplit(self._url)
        host, is_encrypted = parts.hostname or "", parts.scheme == "https"
        port = parts.port or (443 if is_encrypted else 80)
        headers = {"Host": parts.netloc.rpartition("@")[2], **self._headers}
        lines = [f"GET {parts.path}{stack_address.ABOUT_PATH} HTTP/1.1"]
        lines += [f"{name}: {value}" for name, value in headers.items()]
        head = "\r\n".join(lines).encode("latin-1")
        timeout_s = stack_address.DISCOVERY_TIMEOUT_S
        if os.name == "nt" and is_loopback(host):
            timeout_s = stack_address.LOOPBACK_CONNECT_TIMEOUT_S
        tls = TlsConfig() if is_encrypted else None
        with closing(HttpConnection(host, port, tls)) as connection:
            return connection.post(head, b"", timeout_s)

    def _note_once(self, name: str, text: str) -> None:
        try:
            (self._directory / name).touch(exist_ok=False)
        except OSError:  # another process was first, or the run has ended
            return
        note(text)


@dataclass(frozen=True, slots=True)
class TreeTarget:
    """The file of spans to print, which stops growing when `is_replaced` says so."""

    file: FileTarget
    is_replaced: Callable[[], bool]

    @property
    def component_type(self) -> str:
        return self.file.component_type

    @property
    def server(self) -> tuple[str, int]:
        return self.file.server

    def open(self) -> Transport:
        return _TreeTransport(self.file.open(), self.is_replaced)


@final
class _TreeTransport:
    def __init__(self, file: Transport, is_replaced: Callable[[], bool]) -> None:
        self._file, self._is_replaced = file, is_replaced

    def prepare(self, payload: bytes) -> bytes:
        return b"" if self._is_replaced() else self._file.prepare(payload)

    def send(self, body: bytes, timeout_s: float) -> Outcome:
        return self._file.send(body, timeout_s) if body else ExportSuccess()

    def abort(self) -> None:
        self._file.abort()

    def close(self) -> None:
        self._file.close()

    def detach_after_fork(self) -> None:
        self._file.detach_after_fork()
