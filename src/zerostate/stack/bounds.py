"""Storage limits, separate from the store to keep CLI startup fast."""

from dataclasses import dataclass, replace


@dataclass(frozen=True, slots=True, kw_only=True)
class StoreBounds:
    """Retention limits. When one is exceeded, the oldest segments are deleted."""

    keep_s: float = 7 * 24 * 3600
    """The retention period in seconds, subject to the size limits."""

    keep_incidents_s: float | None = None
    """The retention period of incidents in seconds, if it is longer than `keep_s`."""

    max_spans: int = 10**12
    """Maximum number of stored spans."""

    max_bytes: int = 20 * 10**9
    """Maximum total size of the spans, with their catalog, log and derived data."""

    max_log_bytes: int = 20 * 10**9
    """Maximum total size of the log store, in addition to `max_bytes`."""

    max_metric_bytes: int = 5 * 10**9
    """Maximum total size of the metric store, in addition to `max_bytes`."""

    generation_spans: int = 65_536
    """Span count at which a memtable is sealed. At most half of `max_spans`."""

    generation_bytes: int = 64 * 1024 * 1024
    """Total request size at which a memtable is sealed. At most half of `max_bytes`.
    The active memtable and up to three sealed memtables (one, if they exceed 32 MiB) are
    held in memory, decoded."""

    @property
    def log_file_bytes(self) -> int:
        """The request size at which a memtable is sealed to keep the write-ahead log small.

        The log is not compressed, and has two such files. Compaction merges the segments.
        """
        return min(self.generation_bytes, max(1, self.max_bytes // 8))

    def of_logs(self) -> "StoreBounds":
        """Return the limits for the log store."""
        return replace(
            self,
            max_bytes=self.max_log_bytes,
            generation_bytes=min(
                self.generation_bytes, max(1, self.max_log_bytes // 2)
            ),
        )

    def of_metrics(self) -> "StoreBounds":
        """Return the limits for the metric store, to which `max_spans` does not apply."""
        return StoreBounds(
            keep_s=self.keep_s,
            max_log_bytes=self.max_metric_bytes,
            generation_bytes=self.generation_bytes,
        ).of_logs()

    def problems(self) -> tuple[str, ...]:
        """Return the validation errors, each as ``field: message``."""
        errors = [
            f"{name}: must be at least 1, is {getattr(self, name)}"
            for name in self.__slots__
            if getattr(self, name) is not None and getattr(self, name) < 1
        ]
        for unit in ("spans", "bytes"):
            generation = getattr(self, f"generation_{unit}")
            limit = getattr(self, f"max_{unit}")
            if generation * 2 > limit:
                errors.append(
                    f"generation_{unit}: must be at most half of max_{unit} ({limit}), "
                    f"is {generation}"
                )
        return tuple(errors)
