"""The ``file_storage`` extension, which sets the directory for exporter queues."""

import re
from collections.abc import Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import Annotated, Final

from zerostate.errors import ConfigError
from zerostate.stack.pipelines.settings import Duration, NoEffect
from zerostate.units import NS_PER_S

_TIMEOUT: Final = Duration(NS_PER_S)


def directory_mode(permissions: str) -> int:
    """Parse ``directory_permissions``, which defaults to 0750, or raise ValueError."""
    if not re.fullmatch(r"(0?[0-7]{3})?", permissions):
        raise ValueError(
            "directory_permissions: expected an octal mode such as 0750, got "
            f"{permissions[:80]!r}"
        )
    return int(permissions or "750", 8)


@dataclass(frozen=True, slots=True)
class FileStorageSettings:
    directory: str = "/var/lib/otelcol/file_storage"
    create_directory: bool = True
    directory_permissions: str = ""
    timeout: Annotated[Duration, NoEffect("queues do not wait for locks")] = _TIMEOUT
    fsync: Annotated[bool, NoEffect("writes are always flushed")] = True
    compaction: Annotated[
        Mapping[str, object], NoEffect("queues shrink automatically")
    ] = field(default_factory=dict)
    recreate: Annotated[bool, NoEffect("a damaged queue is never discarded")] = False

    def __post_init__(self) -> None:
        directory_mode(self.directory_permissions)

    def prepare(self) -> Path:
        """Return the directory, creating it if the settings allow.

        Raises:
            ConfigError: The directory is missing, and creating it is disabled or fails.
        """
        path = Path(self.directory)
        try:
            if path.is_dir():
                return path
            if not self.create_directory:
                raise ConfigError(
                    f"file_storage: {path} does not exist; create it, or set "
                    "create_directory: true"
                )
            path.mkdir(directory_mode(self.directory_permissions), parents=True)
        except OSError as error:
            raise ConfigError(
                f"file_storage: cannot create {path}: {error.strerror}"
            ) from error
        return path
