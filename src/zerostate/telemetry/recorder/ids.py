"""Trace and span id generation, independent of the global `random` state."""

import os
from random import Random
from typing import Final, final

_SEED_BYTES: Final = 32
"""Seed size: twice the width of a trace id, to avoid collisions between processes."""

_source: Final = Random(os.urandom(_SEED_BYTES))  # noqa: S311  # ids are not secrets

random_bits: Final = _source.getrandbits
"""Return n random bits. A single C call, so it is thread-safe without a lock."""

TRACE_ID_BITS: Final = 128
"""Width of a trace id. All bits are random, as the W3C ``random`` flag requires."""

SPAN_ID_BITS: Final = 64
"""Width of a span id (W3C Trace Context, section 3.2.2.4)."""


def _reseed() -> None:
    _source.seed(os.urandom(_SEED_BYTES))


if hasattr(os, "register_at_fork"):
    # Otherwise a forked child would repeat its parent's ids.
    os.register_at_fork(after_in_child=_reseed)


@final
class RandomIdGenerator:
    """Id generator with the interface of the SDK's ``IdGenerator``."""

    def generate_trace_id(self) -> int:
        """Return a random non-zero trace id."""
        return random_bits(TRACE_ID_BITS) or 1

    def generate_span_id(self) -> int:
        """Return a random non-zero span id."""
        return random_bits(SPAN_ID_BITS) or 1

    def is_trace_id_random(self) -> bool:
        """Return True: generated trace ids have at least 56 random bits."""
        return True
