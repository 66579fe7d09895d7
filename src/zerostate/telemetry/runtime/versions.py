"""Runtime check of dependency versions.

The ranges match pyproject.toml. If an unsupported version is installed anyway, this reports
it up front instead of failing later. Imported lazily to keep the library's import time low.
"""

import re
from typing import Final, NamedTuple

from opentelemetry.version import __version__ as opentelemetry_version
from typing_extensions import override

from zerostate.errors import ConfigError


class VersionRange(NamedTuple):
    package: str
    oldest: str
    below: str | None = None

    def includes(self, version: str) -> bool:
        is_too_new = self.below is not None and _parts(version) >= _parts(self.below)
        return not is_too_new and _parts(version) >= _parts(self.oldest)

    @override
    def __str__(self) -> str:
        """Return the range as a pip requirement."""
        upper = "" if self.below is None else f",<{self.below}"
        return f"{self.package}>={self.oldest}{upper}"


SUPPORTED: Final = {
    "opentelemetry": VersionRange("opentelemetry-api", "1.31", "2"),
    "grpc": VersionRange("grpcio", "1.56"),
    "structlog": VersionRange("structlog", "22.1"),
    "zstandard": VersionRange("zstandard", "0.19"),
}
"""Supported versions, keyed by import name."""


def check_opentelemetry() -> None:
    check_version("opentelemetry", opentelemetry_version)


def check_version(module: str, installed: str) -> None:
    wanted = SUPPORTED[module]
    if not wanted.includes(installed):
        raise ConfigError(
            f"{wanted.package} {installed} is incompatible with zerostate: pip "
            f"install '{wanted}'"
        )


def _parts(version: str) -> list[int]:
    return [int(part) for part in re.findall(r"\d+", version)]
