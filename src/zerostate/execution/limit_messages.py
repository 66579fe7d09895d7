"""Limit error messages shared by the node and the worker."""


def limit_hint(limit: str) -> str:
    return f'raise the limit with {{"limits": {{"{limit}": …}}}} in the manifest'


def deadline_message(wall_s: float) -> str:
    return f"exceeded the time limit of {wall_s:g} s; {limit_hint('wall_s')}"
