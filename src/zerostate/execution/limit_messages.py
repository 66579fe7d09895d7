"""Limit error messages shared by the node and the worker."""


def how_to_raise(limit: str) -> str:
    """Return a hint on how to raise `limit` in the manifest."""
    return f'raise the limit with {{"limits": {{"{limit}": …}}}} in the manifest'


def overdue(wall_s: float) -> str:
    return f"exceeded the time limit of {wall_s:g} s; {how_to_raise('wall_s')}"
