"""Storage statistics."""

from dataclasses import dataclass


@dataclass(slots=True)
class StoreCounters:
    """The current size of a store, and event counts since it was opened.

    Attributes:
        spans: Stored spans, including copies that have not been merged.
        segments: Segments on disk.
        segment_bytes: Their total size.
        damaged_segments: Unreadable segments; their spans are not in `spans`.
        unlisted_segments: Segment files that are missing from the catalog and await
            repair; their spans are not in `spans` either.
        oldest_ns: The earliest start time of a stored span; 0 if there is none.
        log_bytes: Size of the requests in the WAL that are not yet sealed.
        replayed_spans: Spans replayed from the WAL at startup.
        retired_spans: Spans deleted by retention.
        corrupt_regions: WAL entries that could not be decoded at startup.
        corrupt_bytes: Their total size.
        failed_writes: Failed group commits.
        repeated_requests: Retried requests that were acknowledged but not stored again.
    """

    spans: int = 0
    segments: int = 0
    segment_bytes: int = 0
    damaged_segments: int = 0
    oldest_ns: int = 0
    log_bytes: int = 0
    replayed_spans: int = 0
    retired_spans: int = 0
    corrupt_regions: int = 0
    corrupt_bytes: int = 0
    failed_writes: int = 0
    repeated_requests: int = 0
    unlisted_segments: int = 0

    @property
    def damaged_files(self) -> int:
        """Files whose records are missing from query results."""
        return self.damaged_segments + self.unlisted_segments

    def to_json(self) -> dict[str, int]:
        return {
            "spans": self.spans,
            "segments": self.segments,
            "segmentBytes": self.segment_bytes,
            "damagedSegments": self.damaged_segments,
            "unlistedSegments": self.unlisted_segments,
            "oldestNs": self.oldest_ns,
            "logBytes": self.log_bytes,
            "replayedSpans": self.replayed_spans,
            "retiredSpans": self.retired_spans,
            "corruptRegions": self.corrupt_regions,
            "corruptBytes": self.corrupt_bytes,
            "failedWrites": self.failed_writes,
            "repeatedRequests": self.repeated_requests,
        }
