"""How much a store may hold. Apart from the store, so that options load fast."""

from dataclasses import dataclass, replace


@dataclass(frozen=True, slots=True, kw_only=True)
class StoreBounds:
    """How much a store holds before it lets the oldest go, a segment at a time."""

    keep_s: float = 7 * 24 * 3600
    """Seconds for which spans are kept, if the other bounds allow it."""

    max_spans: int = 10**12
    """Spans held."""

    max_bytes: int = 20 * 10**9
    """Bytes of segments on disk."""

    max_log_bytes: int = 20 * 10**9
    """Bytes of segments with log records, which come on top."""

    generation_spans: int = 65_536
    """Spans after which a segment is written. At most half of `max_spans`."""

    generation_bytes: int = 64 * 1024 * 1024
    """Bytes of requests after which a segment is written. At most half of `max_bytes`.
    Until then they are in memory, decoded, and so are up to three times as many that wait
    for the disk."""

    def of_logs(self) -> "StoreBounds":
        """Return the bounds for log records."""
        return replace(
            self,
            max_bytes=self.max_log_bytes,
            generation_bytes=min(
                self.generation_bytes, max(1, self.max_log_bytes // 2)
            ),
        )

    def problems(self) -> tuple[str, ...]:
        """Return what is wrong with these bounds, as ``field: what``."""
        found = [
            f"{name}: must be at least 1, is {getattr(self, name)}"
            for name in self.__slots__
            if getattr(self, name) < 1
        ]
        for what in ("spans", "bytes"):
            generation = getattr(self, f"generation_{what}")
            most = getattr(self, f"max_{what}")
            if generation * 2 > most:
                found.append(
                    f"generation_{what}: must be at most half of max_{what} ({most}), "
                    f"is {generation}"
                )
        return tuple(found)
