"""``tls`` of an exporter: how it knows its destination, and makes itself known."""

import ssl
from collections.abc import Iterator
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Final, Literal

from zerostate.errors import ConfigError

TlsVersion = Literal["1.2", "1.3"]

_VERSIONS: Final = {"1.2": ssl.TLSVersion.TLSv1_2, "1.3": ssl.TLSVersion.TLSv1_3}


@dataclass(frozen=True, slots=True)
class ClientTlsSettings:
    """Encryption. The files are read at the start.

    Attributes:
        insecure: Whether to do without, over gRPC; over HTTP the address says so.
        insecure_skip_verify: Whether anybody may answer in the destination's name.
        server_name_override: The name in its certificate, if that is not its address.
        ca_file: Who signed it; the system's authorities by default.
        include_system_ca_certs_pool: Whether these count besides `ca_file`.
        cert_file: The exporter's own certificate, for destinations that ask for one.
        key_file: Its key.
        min_version: The lowest version of TLS.
    """

    insecure: bool = False
    insecure_skip_verify: bool = False
    server_name_override: str = ""
    ca_file: str = ""
    include_system_ca_certs_pool: bool = False
    cert_file: str = ""
    key_file: str = ""
    min_version: TlsVersion = "1.2"

    def __post_init__(self) -> None:
        """Refuse half of a certificate."""
        if bool(self.cert_file) != bool(self.key_file):
            raise ValueError("tls: cert_file and key_file need each other")

    def check_encryption(self, *, is_encrypted: bool) -> None:
        """Raise ValueError if certificates are set for an unencrypted connection."""
        if not is_encrypted and (self.ca_file or self.cert_file):
            raise ValueError(
                "tls: certificates are set, but the connection is not encrypted; use "
                "an https:// endpoint without tls.insecure, or remove them"
            )

    def ineffective_for(self, *, is_encrypted: bool) -> Iterator[tuple[str, str]]:
        """Yield ``tls`` if it contradicts the endpoint."""
        if is_encrypted and self.insecure:
            yield "tls", "insecure is overridden by https://; the other keys apply"
        if not is_encrypted and replace(self, insecure=False) != ClientTlsSettings():
            yield "tls", "the connection is not encrypted"

    def root_certificates(self) -> bytes | None:
        """Return the trusted authorities in PEM; None for gRPC's own.

        Raises:
            ConfigError: A file cannot be read.
        """
        if not self.ca_file:
            return None
        paths = [self.ca_file]
        if self.include_system_ca_certs_pool:
            paths += filter(None, [ssl.get_default_verify_paths().cafile])
        return b"\n".join(map(read_file, paths))

    def context(self) -> ssl.SSLContext:
        """Return the same for HTTP.

        Raises:
            ConfigError: A file cannot be used.
        """
        for path in filter(None, (self.ca_file, self.cert_file, self.key_file)):
            read_file(path)
        try:
            context = ssl.create_default_context(cafile=self.ca_file or None)
            if self.include_system_ca_certs_pool:
                context.load_default_certs()
            if self.cert_file:
                context.load_cert_chain(self.cert_file, self.key_file)
        except ssl.SSLError as error:
            raise ConfigError(
                f"tls: the certificates cannot be used: {error.reason or error}"
            ) from error
        context.minimum_version = _VERSIONS[self.min_version]
        if self.insecure_skip_verify:
            context.check_hostname = False
            context.verify_mode = ssl.CERT_NONE
        return context


def read_file(path: str) -> bytes:
    """Return what is in a file with a certificate or a key.

    Raises:
        ConfigError: It cannot be read.
    """
    try:
        return Path(path).read_bytes()
    except OSError as error:
        raise ConfigError(f"tls: {path} cannot be read: {error.strerror}") from error
