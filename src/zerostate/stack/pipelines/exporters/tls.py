"""Client TLS settings for exporters."""

import ssl
from collections.abc import Iterator
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Final, Literal

from zerostate.errors import ConfigError
from zerostate.stack.access.certificates import load_key_pair
from zerostate.stack.access.cipher_suites import openssl_ciphers
from zerostate.stack.access.tls_files import pem_source

TlsVersion = Literal["1.2", "1.3"]

_VERSIONS: Final = {"1.2": ssl.TLSVersion.TLSv1_2, "1.3": ssl.TLSVersion.TLSv1_3}


@dataclass(frozen=True, slots=True)
class ClientTlsSettings:
    """The ``tls`` settings of an exporter. The files are read once, at startup.

    Attributes:
        insecure: Disable TLS for gRPC. For HTTP, the URL scheme decides.
        insecure_skip_verify: Do not verify the server's certificate.
        server_name_override: Expected name in the certificate, if not the endpoint's host.
        ca_file: Trusted CA certificates; the system's by default.
        include_system_ca_certs_pool: Trust the system's CAs in addition to `ca_file`.
        cert_file: Client certificate for mutual TLS.
        key_file: Private key for `cert_file`.
        min_version: Minimum TLS version; never lower than 1.2.
        max_version: Maximum TLS version.
        ca_pem: Trusted CA certificates as text, instead of `ca_file`.
        cert_pem: The client certificate as text, instead of `cert_file`.
        key_pem: The private key as text, instead of `key_file`.
        cipher_suites: IANA names of the suites allowed with TLS 1.2.
    """

    insecure: bool = False
    insecure_skip_verify: bool = False
    server_name_override: str = ""
    ca_file: str = ""
    include_system_ca_certs_pool: bool = False
    cert_file: str = ""
    key_file: str = ""
    min_version: Literal["1.0", "1.1", TlsVersion] = "1.2"
    max_version: TlsVersion = "1.3"
    ca_pem: str = ""
    cert_pem: str = ""
    key_pem: str = field(default="", repr=False)
    cipher_suites: tuple[str, ...] = ()

    def __post_init__(self) -> None:
        openssl_ciphers(self.cipher_suites)
        cert = pem_source("cert", self.cert_file, self.cert_pem)
        if bool(cert) != bool(pem_source("key", self.key_file, self.key_pem)):
            raise ValueError("tls: cert_file and key_file must be set together")
        if self.ca_file and self.ca_pem:
            raise ValueError("tls: ca_file and ca_pem are both set; remove one")
        if self.min_version > self.max_version:
            raise ValueError("tls: min_version is higher than max_version")

    def ineffective(self) -> Iterator[tuple[str, str]]:
        if self.min_version not in _VERSIONS:
            yield "min_version", "versions below 1.2 are never negotiated"

    def check_encryption(self, *, is_encrypted: bool) -> None:
        """Raise ValueError if certificates are set for an unencrypted connection."""
        certificates = self.ca_file, self.ca_pem, self.cert_file, self.cert_pem
        if not is_encrypted and any(certificates):
            raise ValueError(
                "tls: certificates are set, but the connection is not encrypted; use "
                "an https:// endpoint without tls.insecure, or remove them"
            )

    def ineffective_for(self, *, is_encrypted: bool) -> Iterator[tuple[str, str]]:
        """Report the ``tls`` section as ineffective if it conflicts with the endpoint."""
        if is_encrypted and self.insecure:
            yield "tls", "insecure is overridden by https://; the other keys apply"
        if not is_encrypted and replace(self, insecure=False) != ClientTlsSettings():
            yield "tls", "the connection is not encrypted"

    def root_certificates(self) -> bytes | None:
        """Return the trusted CA certificates in PEM, or None to use gRPC's defaults.

        Raises:
            ConfigError: A file cannot be read.
        """
        if not (self.ca_file or self.ca_pem):
            return None
        paths = [self.ca_file] if self.ca_file else []
        if self.include_system_ca_certs_pool:
            paths += filter(None, [ssl.get_default_verify_paths().cafile])
        return b"\n".join([*map(read_file, paths), self.ca_pem.encode()])

    def context(self) -> ssl.SSLContext:
        """Build an `ssl.SSLContext` from these settings.

        Raises:
            ConfigError: A file is unreadable or invalid.
        """
        for path in filter(None, (self.ca_file, self.cert_file, self.key_file)):
            read_file(path)
        try:
            context = ssl.create_default_context(
                cafile=self.ca_file or None, cadata=self.ca_pem or None
            )
            if self.include_system_ca_certs_pool:
                context.load_default_certs()
            cert = pem_source("cert", self.cert_file, self.cert_pem)
            if cert and (key := pem_source("key", self.key_file, self.key_pem)):
                load_key_pair(context, cert, key)
        except ssl.SSLError as error:
            raise ConfigError(
                f"tls: invalid certificate or key: {error.reason or error}"
            ) from error
        context.minimum_version = _VERSIONS.get(self.min_version, _VERSIONS["1.2"])
        context.maximum_version = _VERSIONS[self.max_version]
        if ciphers := openssl_ciphers(self.cipher_suites):
            context.set_ciphers(ciphers)
        elif self.cipher_suites:
            context.minimum_version = _VERSIONS["1.3"]
        if self.insecure_skip_verify:
            context.check_hostname = False
            context.verify_mode = ssl.CERT_NONE
        return context


def read_file(path: str) -> bytes:
    try:
        return Path(path).read_bytes()
    except OSError as error:
        raise ConfigError(f"tls: cannot read {path}: {error.strerror}") from error
