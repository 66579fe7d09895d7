"""``file``: keep spans and log records in a file, a request a line."""

import asyncio
import os
from collections.abc import Iterator
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Annotated, BinaryIO, Final, Literal, final

from zerostate.errors import ConfigError, StoreUnavailableError
from zerostate.stack.pipelines.exporters.encoding import COMPRESSORS, json_request
from zerostate.stack.pipelines.log_batch import Batch
from zerostate.stack.pipelines.settings import Duration, NoEffect
from zerostate.stack.pipelines.stats import ExporterAccount
from zerostate.units import NS_PER_S

_MEGABYTE: Final = 1 << 20
_DEFAULT_MEGABYTES: Final = 100
_SIZE_BYTES: Final = 4
_PRIVATE_FILE: Final = 0o600
_FLUSH_INTERVAL: Final = Duration(NS_PER_S)


@dataclass(frozen=True, slots=True)
class RotationSettings:
    """When to begin a new file, and how many old ones to keep; 0 for all."""

    max_megabytes: int = _DEFAULT_MEGABYTES
    max_days: int = 0
    max_backups: int = 100
    localtime: bool = False

    def __post_init__(self) -> None:
        """Reject negative limits, which would delete files."""
        for name in ("max_megabytes", "max_days", "max_backups"):
            if (value := getattr(self, name)) < 0:
                raise ValueError(f"{name}: expected 0 or more, found {value}")

    @property
    def max_bytes(self) -> int:
        """The size of a file; as in the Collector, 0 selects the default."""
        return (self.max_megabytes or _DEFAULT_MEGABYTES) * _MEGABYTE


@dataclass(frozen=True, slots=True)
class FileSettings:
    """Where to write, and how."""

    path: str
    rotation: RotationSettings | None = None
    format: Literal["json", "proto"] = "json"
    compression: Literal["zstd", "none", ""] = ""
    append: bool = False
    create_directory: bool = False
    flush_interval: Annotated[
        Duration, NoEffect("each request is flushed before it is acknowledged")
    ] = _FLUSH_INTERVAL


@final
class FileExporter:
    """Writes requests one after the other."""

    def __init__(self, settings: FileSettings, account: ExporterAccount) -> None:
        """Open the file, which begins empty unless `settings` say otherwise.

        Raises:
            ConfigError: It cannot be opened.
        """
        self._settings = settings
        self._accounts = {account.signal: account}
        self._path = Path(settings.path)
        self._compress = COMPRESSORS.get(settings.compression)
        self._is_framed = bool(self._compress) or settings.format == "proto"
        self._turn = asyncio.Lock()
        try:
            if settings.create_directory:
                self._path.parent.mkdir(parents=True, exist_ok=True)
            self._file = self._open(is_new=not (settings.append or settings.rotation))
        except OSError as error:
            problem = (
                f"exporters.{account.id}.path: {self._path} cannot be written: "
                f"{error.strerror}"
            )
            if isinstance(error, FileNotFoundError):
                problem += "; create_directory: true makes the directory"
            raise ConfigError(problem) from error

    def add_account(self, account: ExporterAccount) -> None:
        """Write the signal of `account` to the same file."""
        self._accounts[account.signal] = account

    async def consume(self, spans: Batch) -> None:
        """See `Consumer.consume`."""
        account = self._accounts[spans.signal]
        async with self._turn:
            try:
                await asyncio.to_thread(self._write, spans)
            except OSError as error:
                account.refused += len(spans)
                raise StoreUnavailableError(
                    f"{self._path} cannot be written: {error.strerror}"
                ) from error
        account.sent += len(spans)

    async def run(self) -> None:
        """See `Running.run`."""
        try:
            await asyncio.Event().wait()
        finally:
            self._file.close()

    def _write(self, batch: Batch) -> None:
        text = batch.encode()
        if self._settings.format == "json":
            text = json_request(text, batch.signal)
        if self._compress:
            text = self._compress(text)
        text = (
            len(text).to_bytes(_SIZE_BYTES, "big") + text
            if self._is_framed
            else text + b"\n"
        )
        size = self._file.tell()
        rotation = self._settings.rotation
        if rotation and size and size + len(text) > rotation.max_bytes:
            self._rotate(rotation)
            size = 0
        try:
            self._file.write(text)
            os.fdatasync(self._file.fileno())
        except OSError:
            # Half a request would make what follows unreadable.
            self._file.truncate(size)
            raise

    def _open(self, *, is_new: bool) -> BinaryIO:
        flags = os.O_WRONLY | os.O_CREAT | os.O_APPEND | os.O_CLOEXEC
        if is_new:
            flags |= os.O_TRUNC
        return open(os.open(self._path, flags, _PRIVATE_FILE), "ab", buffering=0)  # noqa: PTH123  # a descriptor, kept open

    def _rotate(self, rotation: RotationSettings) -> None:
        now = datetime.now(None if rotation.localtime else UTC)
        stamp = now.strftime("%Y-%m-%dT%H-%M-%S.") + f"{now.microsecond // 1000:03}"
        self._file.close()
        self._path.rename(self._path.with_stem(f"{self._path.stem}-{stamp}"))
        self._file = self._open(is_new=False)
        old = sorted(self._old_files(), reverse=True)
        if rotation.max_backups:
            for one in old[rotation.max_backups :]:
                one.unlink()
        if rotation.max_days:
            oldest = (now - timedelta(days=rotation.max_days)).timestamp()
            for one in old[: rotation.max_backups or None]:
                if one.stat().st_mtime < oldest:
                    one.unlink()

    def _old_files(self) -> Iterator[Path]:
        return self._path.parent.glob(
            f"{self._path.stem}-????-??-??T*{self._path.suffix}"
        )
