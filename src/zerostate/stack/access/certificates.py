"""Certificates of a stack's ports, read again when they are renewed."""

import logging
import ssl
import threading
from typing import Final, final

from zerostate.clock import Clock
from zerostate.errors import ConfigError
from zerostate.stack.access.file_watcher import ChangedFiles
from zerostate.stack.access.tls_files import TlsFiles

_VERSIONS: Final = {
    "1.2": ssl.TLSVersion.TLSv1_2,
    "1.3": ssl.TLSVersion.TLSv1_3,
}

_log: Final = logging.getLogger(__name__)


@final
class Certificates:
    """One port's certificates as they are now. Connections keep those they began with."""

    def __init__(self, files: TlsFiles, clock: Clock | None = None) -> None:
        """Read `files`.

        Raises:
            ConfigError: One cannot be read, or they do not belong together.
        """
        self.files: Final = files
        self._changed = ChangedFiles(
            *files.paths, every_s=files.look_every_s, clock=clock
        )
        self._context = _context(files)
        # gRPC asks on threads of its own.
        self._lock = threading.Lock()

    def renew(self) -> bool:
        """Read the files if they have changed, and return whether there are new ones.

        When something is wrong with them, the former ones stay.
        """
        with self._lock:
            if not self._changed.have_changed():
                return False
            try:
                self._context = _context(self.files)
            except ConfigError as error:
                _log.error("the former certificate stays in use: %s", error)
                return False
        _log.warning("%s was read again", self.files.cert_file)
        return True

    def server_context(self) -> ssl.SSLContext:
        """Return a context for a server, which takes renewed certificates by itself."""

        def take_newest(
            connection: ssl.SSLObject | ssl.SSLSocket,
            _name: str | None,
            _context: ssl.SSLContext,
        ) -> None:
            self.renew()
            connection.context = self._context

        context = _context(self.files)
        # Called for each handshake, whether the client names a server or not.
        context.sni_callback = take_newest
        return context


def _context(files: TlsFiles) -> ssl.SSLContext:
    for path in files.paths:
        try:
            path.read_bytes()
        except OSError as error:
            raise ConfigError(f"{path}: cannot be read ({error.strerror})") from error
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.minimum_version = _VERSIONS[files.min_version]
    context.set_alpn_protocols(["http/1.1"])
    try:
        # Without a password here, OpenSSL would ask for one on the terminal.
        context.load_cert_chain(
            files.cert_file, files.key_file, password=""
        )  # see above
    except (ssl.SSLError, ValueError) as error:
        raise ConfigError(
            f"{files.cert_file}, {files.key_file}: are no certificate with its key, both "
            f"PEM and without a password ({_reason(error)})"
        ) from error
    if files.client_ca_file is not None:
        try:
            context.load_verify_locations(files.client_ca_file)
        except ssl.SSLError as error:
            raise ConfigError(
                f"{files.client_ca_file}: has no certificate in PEM ({_reason(error)})"
            ) from error
        context.verify_mode = ssl.CERT_REQUIRED
    return context


def _reason(error: Exception) -> str:
    return getattr(error, "reason", None) or str(error)
