"""Background verification of segment checksums."""

import logging
from contextlib import suppress
from threading import Event
from typing import Final

from zerostate.errors import StoreCorruptError, StoreUnavailableError
from zerostate.stack.store.segments.format.segment_files import SegmentFiles
from zerostate.stack.store.segments.write.segment_set import SegmentSet
from zerostate.units import NS_PER_S

_ROUND_BYTES: Final = 256 * 10**6
"""Bytes read per round: 4 MB/s on average, and 80 minutes for 20 GB."""

_INTERVAL_NS: Final = 24 * 3600 * NS_PER_S
"""Interval between verifications of the same segment."""

_log: Final = logging.getLogger(__name__)


def scrub(files: SegmentFiles, segment_set: SegmentSet, closing: Event) -> None:
    """Verify the segments that are due, and reinstate those that were restored."""
    budget_bytes = _ROUND_BYTES
    with segment_set.pin() as version:
        for segment in version.damaged:
            with suppress(StoreCorruptError, StoreUnavailableError):
                if files.has_size(segment) and not closing.is_set():
                    files.read(segment)
                    segment_set.reinstate(segment)
        for segment in sorted(version.segments, key=files.unverified_ns, reverse=True):
            if closing.is_set():
                return
            is_due = budget_bytes > 0 and files.unverified_ns(segment) > _INTERVAL_NS
            if not is_due and files.has_size(segment):
                continue
            budget_bytes -= segment.file_bytes
            try:
                files.read(segment)
            except StoreCorruptError as error:
                segment_set.mark_damaged(segment, error)
            except StoreUnavailableError as error:
                _log.warning("cannot verify a segment: %s", error)
