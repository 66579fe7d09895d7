"""Limit error messages shared by the node and the worker."""

from typing import Final

_OPTIONS: Final = {
    "fuel": "--fuel",
    "memory_bytes": "--memory",
    "wall_s": "--time",
    "output_bytes": "--max-output",
}


def limit_hint(limit: str) -> str:
    option = f"{_OPTIONS[limit]}, or " if limit in _OPTIONS else ""
    return (
        f'raise the limit with {option}{{"limits": {{"{limit}": …}}}} in the manifest'
    )


def deadline_message(wall_s: float) -> str:
    return f"exceeded the time limit of {wall_s:g} s; {limit_hint('wall_s')}"
