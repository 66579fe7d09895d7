"""TLS settings, separate from `certificates` to keep CLI startup fast."""

from dataclasses import dataclass, field
from pathlib import Path
from typing import Final, Literal

from typing_extensions import override

from zerostate.errors import ConfigError

RELOAD_INTERVAL_S: Final = 10.0

TlsVersion = Literal["1.2", "1.3"]


@dataclass(frozen=True, slots=True)
class InlinePem:
    """A certificate or key that the setting `name` holds as text, in place of a file."""

    name: str
    text: str = field(repr=False)

    def read_bytes(self) -> bytes:
        return self.text.encode()

    @override
    def __str__(self) -> str:
        return self.name


def pem_source(name: str, file: str, text: str) -> Path | InlinePem | None:
    """Combine the settings ``NAME_file`` and ``NAME_pem``; raise ValueError if both are set."""
    if file and text:
        raise ValueError(f"{name}_file and {name}_pem are both set; remove one")
    if text:
        return InlinePem(f"{name}_pem", text)
    return Path(file) if file else None


@dataclass(frozen=True, slots=True, kw_only=True)
class TlsFiles:
    cert_file: Path | InlinePem
    """The server certificate, followed by any intermediate certificates (PEM)."""

    key_file: Path | InlinePem
    """The unencrypted private key (PEM)."""

    client_ca_file: Path | None = None
    """CA certificates for verifying clients (PEM); None disables mutual TLS."""

    min_version: TlsVersion = "1.2"

    reload_interval_s: float = RELOAD_INTERVAL_S

    max_version: TlsVersion = "1.3"

    ciphers: str = ""
    """The OpenSSL cipher list for TLS 1.2; empty for Python's default."""

    @property
    def paths(self) -> tuple[Path, ...]:
        sources = self.cert_file, self.key_file, self.client_ca_file
        return tuple(source for source in sources if isinstance(source, Path))


def tls_files(
    cert: Path | None, key: Path | None, client_ca: Path | None
) -> TlsFiles | None:
    """Build TLS settings from command-line options; return None if none is set.

    Raises:
        ConfigError: The certificate or the key is missing.
    """
    if cert is None and key is None and client_ca is None:
        return None
    if cert is None or key is None:
        raise ConfigError("--tls-cert and --tls-key must be used together")
    return TlsFiles(cert_file=cert, key_file=key, client_ca_file=client_ca)
