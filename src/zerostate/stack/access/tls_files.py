"""TLS settings, separate from `certificates` to keep CLI startup fast."""

from dataclasses import dataclass
from pathlib import Path
from typing import Final, Literal

from zerostate.errors import ConfigError

RELOAD_INTERVAL_S: Final = 10.0

TlsVersion = Literal["1.2", "1.3"]


@dataclass(frozen=True, slots=True, kw_only=True)
class TlsFiles:
    cert_file: Path
    """The server certificate, followed by any intermediate certificates (PEM)."""

    key_file: Path
    """The unencrypted private key (PEM)."""

    client_ca_file: Path | None = None
    """CA certificates for verifying clients (PEM); None disables mutual TLS."""

    min_version: TlsVersion = "1.2"

    reload_interval_s: float = RELOAD_INTERVAL_S

    @property
    def paths(self) -> tuple[Path, ...]:
        client_ca = () if self.client_ca_file is None else (self.client_ca_file,)
        return self.cert_file, self.key_file, *client_ca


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
