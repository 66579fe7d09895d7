"""Overflow handling: spools or drops undeliverable batches and updates the counters."""

from typing import TYPE_CHECKING, final

from zerostate.errors import ConfigError
from zerostate.telemetry.export.batch import Batch, BatchState
from zerostate.telemetry.export.destination import DestinationConfig
from zerostate.telemetry.export.destination_stats import DestinationStats
from zerostate.telemetry.export.rate_limited_log import RateLimitedLog
from zerostate.telemetry.export.snapshot import DropReason

if TYPE_CHECKING:
    from zerostate.telemetry.export.spool import Spool
    from zerostate.telemetry.export.spool_file import SpoolEntry


@final
class OverflowHandler:
    """Optional spool of one destination, with accounting. Thread-safe; writes block."""

    def __init__(
        self, config: DestinationConfig, account: DestinationStats, log: RateLimitedLog
    ) -> None:
        """Open the spool; raise `ConfigError` if that fails."""
        self._config = config
        self._account = account
        self._log = log
        self._spool: Spool | None = None
        self._is_inherited = False
        self._open()

    def _open(self) -> None:
        if self._config.spool is None:
            return
        # Imported lazily: the spool has more dependencies than the rest of the package.
        from zerostate.telemetry.export.spool import Spool  # noqa: PLC0415  # see above

        self._spool = Spool(self._config.spool, self._config.name)
        if spans := self._spool.recovered_spans:
            self._account.found(spans)

    def _current(self) -> "Spool | None":
        # A forked child acquires its own spool slot on first use.
        if self._is_inherited:
            self._is_inherited = False
            try:
                self._open()
            except ConfigError as error:
                self._log.warning("config", "telemetry: %s", error)
        return self._spool

    @property
    def has_entries(self) -> bool:
        """Whether the spool contains any batches."""
        return self._spool is not None and len(self._spool) > 0

    def save_or_drop(self, batch: Batch, reason: DropReason) -> bool:
        """Spool an in-memory `batch`, or count it as dropped for `reason` and return False."""
        spool = self._current()
        if spool is None:
            self._account.dropped(batch, reason)
            return False
        try:
            spool.write(
                batch.payload,
                batch.spans,
                self._evicted,
                written=lambda: self._account.spooled(batch),
            )
        except OSError as error:
            self._account.dropped(batch, reason)
            self._log_error(error)
            return False
        return True

    def _log_error(self, error: OSError) -> None:
        name = self._config.name
        reason = error.strerror or str(error)
        self._log.warning("spool", "telemetry: %s: spool: %s", name, reason)

    def _evicted(self, entry: "SpoolEntry") -> None:
        self._account.spool_dropped(
            _state_of(entry), DropReason.SPOOL_FULL, entry.spans
        )

    def load(self) -> Batch | None:
        """Return the oldest readable batch in the spool, or None."""
        while (spool := self._spool) is not None:
            entry = spool.oldest()
            if entry is None:
                return None
            try:
                payload = spool.load(entry)
            except OSError as error:
                spool.keep(entry)
                self._log_error(error)
                return None
            if payload is not None:
                return Batch(payload, entry.spans, 0, entry)
            self._count_corrupt(entry)
        return None

    def _count_corrupt(self, entry: "SpoolEntry") -> None:
        self._account.spool_dropped(
            _state_of(entry), DropReason.SPOOL_CORRUPT, entry.spans
        )

    def drop_missing_batches(self) -> None:
        """Count batches whose files were deleted externally as dropped."""
        if self._spool is not None:
            for entry in self._spool.drop_missing_batches():
                self._count_corrupt(entry)

    def done(self, batch: Batch) -> None:
        """Delete a batch's spool file, if any, once the batch is exported or dropped."""
        if batch.entry is None or self._spool is None:
            return
        try:
            self._spool.remove(batch.entry)
        except OSError as error:
            self._log_error(error)

    def keep(self, batch: Batch) -> None:
        """Return a loaded batch to the spool for a later attempt."""
        self._account.requeue(batch)
        if batch.entry is not None and self._spool is not None:
            self._spool.keep(batch.entry)
            self.drop_missing_batches()

    def close(self) -> None:
        if self._spool is not None:
            self._spool.close()

    def after_fork(self) -> None:
        """Release the inherited spool slot in a forked child."""
        if self._spool is not None:
            self._spool.close()
            self._spool = None
            self._is_inherited = True


def _state_of(entry: "SpoolEntry") -> BatchState:
    return BatchState.RECOVERED if entry.is_recovered else BatchState.SPOOLED
