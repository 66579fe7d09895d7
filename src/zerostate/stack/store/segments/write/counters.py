"""What a store holds, and what happened in it since it was opened."""

from dataclasses import dataclass


@dataclass(slots=True)
class StoreCounters:
    """Numbers for the people who run a stack.

    Attributes:
        spans: Spans held, duplicates included.
        segments: Segments on disk.
        segment_bytes: Bytes of these.
        damaged_segments: Segments that cannot be read; their spans are not in `spans`.
        unlisted_segments: Segment files that the catalog does not list, and that await
            a repair; their spans are not in `spans` either.
        oldest_ns: The earliest start of a span held; 0 if there is none.
        log_bytes: Bytes of requests in the log that no segment holds yet.
        replayed_spans: Spans found in the log at start.
        retired_spans: Spans dropped to stay within the bounds.
        corrupt_regions: Requests in the log that could not be decoded at start.
        corrupt_bytes: Bytes in these.
        failed_writes: Groups of requests that the disk refused.
        repeated_requests: Requests that came again because their sender saw no answer;
            they were acknowledged, but not stored again.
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
        """Return the counters as the API shows them."""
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
