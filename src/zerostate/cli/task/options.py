"""Arguments and options that several ``zerostate task`` commands share."""

import math
from pathlib import Path
from typing import Annotated, Final, Literal

import typer

from zerostate.cli.options import parse_seconds
from zerostate.cli.parameters import argument, option
from zerostate.jobs.options import COMPILE_S_PER_MIB, DEFAULT_DEADLINE_S, WALL_MARGIN_S
from zerostate.units import (
    NS_PER_S,
    OPTION_UNITS,
    parse_duration,
    parse_number,
    parse_quantity,
)

TaskId = Annotated[str, argument("ID", "Task id: task-… and 32 hex digits.")]
OutputFile = Annotated[
    Path | None,
    option(
        "--output FILE", "Write the task's output to this file; - is standard output."
    ),
]
OutputDir = Annotated[
    Path | None,
    option(
        "--output-dir DIR", "Write the module's output files to this new directory."
    ),
]

Module = Annotated[
    Path, argument("MODULE", "WebAssembly module or Python script (.py) to run.")
]
Arguments = Annotated[
    list[str] | None,
    argument("ARG", "Module arguments. Put them after -- if any starts with -."),
]
InputFile = Annotated[
    Path | None, option("--input FILE", "Task input; - is standard input.")
]
Files = Annotated[
    list[str] | None,
    option(
        "--file [NAME=]PATH",
        "Make a file or directory available to the module as NAME. Repeatable.",
    ),
]
RequirementsFile = Annotated[
    Path | None,
    option("FILE", "Requirements file with a script's pure-Python dependencies."),
]
Variables = Annotated[
    list[str] | None,
    option(
        "--env NAME=VALUE", "Set an environment variable for the module. Repeatable."
    ),
]
ManifestFile = Annotated[
    Path | None,
    option(
        "--manifest FILE",
        "JSON or TOML file with manifest fields to set, such as limits or price.",
    ),
]
Deadline = Annotated[
    float | None,
    option(
        "--deadline SECONDS",
        f"Task timeout. Default: {DEFAULT_DEADLINE_S:.0f}, or"
        f" limits.wall_s + {WALL_MARGIN_S:.0f} if greater, plus"
        f" {COMPILE_S_PER_MIB} per MiB of module size.",
        parser=parse_seconds,
    ),
]
QueueTimeout = Annotated[
    float,
    option(
        "--queue SECONDS",
        "How long to wait for a free or absent executor. By default, a node"
        " that has never used an executor does not wait for absent ones.",
        parser=parse_seconds,
    ),
]


_FUEL_UNITS: Final = {"": 1, "k": 10**3, "m": 10**6, "g": 10**9, "t": 10**12}
_MEMORY_UNITS: Final = {"": 1, "b": 1} | {
    prefix + suffix: base**power
    for power, prefix in enumerate("kmg", 1)
    for suffix, base in (("", 1024), ("i", 1024), ("ib", 1024), ("b", 1000))
}


def _parse_fuel(text: str) -> int:
    try:
        if "e" in text.lower():
            return int(parse_number(text))
        return parse_quantity(text, _FUEL_UNITS)
    except ValueError as error:
        raise typer.BadParameter(f"{error}; for example, 50G or 5e10") from error


def _parse_size(text: str, *, example: str) -> int:
    try:
        return parse_quantity(text, _MEMORY_UNITS)
    except ValueError as error:
        raise typer.BadParameter(f"{error}; for example, {example}") from error


def _parse_max_output(text: str) -> int:
    from zerostate.execution.manifest import MAX_OUTPUT_BYTES  # noqa: PLC0415  # keeps --help fast

    size_bytes = _parse_size(text, example="16MiB")
    if size_bytes > MAX_OUTPUT_BYTES:
        raise typer.BadParameter(
            f"{size_bytes:,} bytes exceeds the maximum of {MAX_OUTPUT_BYTES >> 20}MiB"
        )
    return size_bytes


def _parse_memory(text: str) -> int:
    from zerostate.execution import manifest  # noqa: PLC0415  # keeps --help fast

    low, high = manifest.MIN_MEMORY_BYTES, manifest.MAX_MEMORY_BYTES
    size_bytes = _parse_size(text, example="512MiB")
    if not low <= size_bytes <= high:
        raise typer.BadParameter(
            f"{size_bytes:,} bytes is not between {low >> 10}KiB and"
            f" {high >> 30}GiB; for example, 512MiB"
        )
    return size_bytes


def _parse_time(text: str) -> float:
    if not text.strip()[-1:].isalpha():
        return parse_seconds(text)
    try:
        return parse_duration(text, OPTION_UNITS, strict=False) / NS_PER_S
    except ValueError as error:
        raise typer.BadParameter(str(error)) from error


Fuel = Annotated[
    int | None,
    option(
        "--fuel UNITS",
        "Fuel limit, such as 50G. Default: 10G, or 80G for a script.",
        parser=_parse_fuel,
    ),
]
Memory = Annotated[
    int | None,
    option(
        "--memory SIZE",
        "Memory limit, such as 512MiB. Default: 64MiB, or 256MiB for a script.",
        parser=_parse_memory,
    ),
]
MaxOutput = Annotated[
    int | None,
    option(
        "--max-output SIZE",
        "Limit on the output and written files, such as 16MiB. Default: 1MiB.",
        parser=_parse_max_output,
    ),
]
WallTime = Annotated[
    float | None,
    option(
        "--time DURATION",
        "Run time limit, such as 90s or 5m. Default: 30s.",
        parser=_parse_time,
    ),
]


def _parse_ratio(text: str) -> float:
    try:
        ratio = float(text[:-1]) / 100 if text.endswith("%") else float(text)
    except ValueError:
        ratio = math.nan
    if not 0 <= ratio <= 1:
        raise typer.BadParameter(f"expected 0 to 1, or 0% to 100%, got {text!r}")
    return ratio


SpotCheck = Annotated[
    float | None,
    option(
        "--spot-check SHARE",
        "Share of tasks to re-execute before payment, such as 0.1 or 10%;"
        " 1 checks every task, and 0 none. Default: an early result of each executor,"
        " implausible prices, and a small sample.",
        parser=_parse_ratio,
    ),
]
SpotCheckBy = Annotated[
    Literal["local", "executor"] | None,
    option(
        "--spot-check-by WHERE",
        "Where to re-execute them: local (on this node), or executor (a second"
        " one, which is paid). Default: the node's spot_check_by, normally local.",
    ),
]
Details = Annotated[
    bool, option("--details", "Also show each stage, the receipt and the payment.")
]
