"""Translation of the IANA names of TLS cipher suites into an OpenSSL cipher list."""

import re
import ssl
from collections.abc import Sequence
from typing import Final

_SUITE: Final = re.compile(
    r"TLS_(?:(ECDHE_(?:RSA|ECDSA)_)|RSA_)WITH_"
    r"(?:AES_(128|256)_(?:CBC|(GCM))_(SHA|SHA256|SHA384)|CHACHA20_POLY1305(?:_SHA256)?)"
)
_TLS_13: Final = frozenset(
    {"TLS_AES_128_GCM_SHA256", "TLS_AES_256_GCM_SHA384", "TLS_CHACHA20_POLY1305_SHA256"}
)


def openssl_ciphers(suites: Sequence[str]) -> str:
    """Return the cipher list for TLS 1.2. As in Go, those of TLS 1.3 are always enabled.

    Raises:
        ValueError: A suite is unknown or unavailable.
    """
    names = []
    for suite in suites:
        if suite in _TLS_13:
            continue
        name = ""
        if match := _SUITE.fullmatch(suite):
            exchange, bits, mode, digest = match.groups()
            parts = (f"AES{bits}", mode, digest) if bits else ("CHACHA20", "POLY1305")
            name = (exchange or "").replace("_", "-") + "-".join(filter(None, parts))
        try:
            ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT).set_ciphers(name)
        except ssl.SSLError as error:
            raise ValueError(
                f"cipher_suites: {suite[:80]} is not supported; expected a suite with AES "
                "or ChaCha20, such as TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256"
            ) from error
        names.append(name)
    return ":".join(names)
