"""TLS settings of an export destination."""

from dataclasses import dataclass
from typing import TYPE_CHECKING

from zerostate.errors import ConfigError

if TYPE_CHECKING:
    import ssl


@dataclass(frozen=True, slots=True, kw_only=True)
class TlsConfig:
    """Paths of PEM files, each read once when the destination is opened."""

    ca_file: str | None = None
    """CA certificates that replace the system trust store (OTEL_EXPORTER_OTLP_CERTIFICATE)."""

    client_certificate_file: str | None = None
    """Client certificate for mutual TLS (OTEL_EXPORTER_OTLP_CLIENT_CERTIFICATE)."""

    client_key_file: str | None = None
    """Private key of the client certificate (OTEL_EXPORTER_OTLP_CLIENT_KEY)."""

    def __post_init__(self) -> None:
        if bool(self.client_certificate_file) != bool(self.client_key_file):
            raise ConfigError(
                "tls: client_certificate_file and client_key_file must be set together"
            )

    def context(self) -> "ssl.SSLContext":
        """Build an `ssl.SSLContext`; raise `ConfigError` if a file is unreadable or invalid."""
        import ssl  # noqa: PLC0415  # 1.6 MB, which plain HTTP does not need

        try:
            context = ssl.create_default_context(cafile=self.ca_file)
        except OSError as exc:
            raise ConfigError(f"tls.ca_file: {self.ca_file}: {_reason(exc)}") from exc
        if self.client_certificate_file:
            try:
                # Without a password, OpenSSL would prompt on the terminal for an
                # encrypted key and block the application.
                context.load_cert_chain(
                    self.client_certificate_file, self.client_key_file, password=""
                )
            except OSError as exc:
                raise ConfigError(
                    f"tls.client_certificate_file: {self.client_certificate_file}"
                    f" with {self.client_key_file}: {_reason(exc)}"
                ) from exc
        return context

    def read(self) -> tuple[bytes | None, bytes | None, bytes | None]:
        """Return the contents of the CA, key and certificate files; None for those not set.

        Raises:
            ConfigError: A file cannot be read.
        """
        return (
            _bytes("ca_file", self.ca_file),
            _bytes("client_key_file", self.client_key_file),
            _bytes("client_certificate_file", self.client_certificate_file),
        )


def _bytes(setting: str, path: str | None) -> bytes | None:
    if path is None:
        return None
    try:
        with open(path, "rb") as file:  # noqa: PTH123  # avoids importing pathlib
            return file.read()
    except OSError as exc:
        raise ConfigError(f"tls.{setting}: {path}: {_reason(exc)}") from exc


def _reason(error: OSError) -> str:
    return error.strerror or str(error) or "not a PEM file"
