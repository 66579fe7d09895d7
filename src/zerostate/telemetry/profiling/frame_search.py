"""The search for a caller outside the libraries, which is compiled because each call runs it."""

from types import FrameType


def first_frame_outside(files: set[str], frame: FrameType | None) -> FrameType | None:
    """Return `frame` or the innermost of its callers whose code is in none of `files`."""
    while frame is not None and frame.f_code.co_filename in files:
        frame = frame.f_back
    return frame
