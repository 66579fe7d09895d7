"""The parameters that select the spans of a diagnosis."""

from starlette.datastructures import QueryParams

from zerostate.stack.api.params import get_param
from zerostate.stack.api.time_range import range_ns
from zerostate.stack.selection.window import Window
from zerostate.stack.store import Reader


async def parse_window(params: QueryParams, reader: Reader, now_ns: int) -> Window:
    """Parse the time range and ``environment``."""
    times = range_ns(params, now_ns)
    environment = (get_param(params, "environment") or ("", ""))[1]
    return await Window.load(reader, times, environment)
