"""Environment variables for TLS and authentication."""

from collections.abc import Mapping
from typing import Final

TLS_CERT_VARIABLE: Final = "ZEROSTATE_TLS_CERT"
TLS_KEY_VARIABLE: Final = "ZEROSTATE_TLS_KEY"
TLS_CLIENT_CA_VARIABLE: Final = "ZEROSTATE_TLS_CLIENT_CA"
REQUIRE_TOKENS_VARIABLE: Final = "ZEROSTATE_REQUIRE_TOKENS"
OPEN_OTLP_VARIABLE: Final = "ZEROSTATE_OPEN_OTLP"
OPEN_ALL_VARIABLE: Final = "ZEROSTATE_OPEN_ALL"
AUDIT_LOG_VARIABLE: Final = "ZEROSTATE_AUDIT_LOG"

TOKEN_VARIABLE: Final = "ZEROSTATE_TOKEN"  # noqa: S105  # not a secret
"""The token that CLI commands send when they query a stack."""


def env_flag(environ: Mapping[str, str], name: str) -> bool:
    """Parse a boolean environment variable, accepting the same values as the CLI."""
    return environ.get(name, "").strip().lower() in {"1", "true", "t", "yes", "y", "on"}
