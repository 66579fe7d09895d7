"""Parsing of task submissions from control API parameters."""

from pathlib import Path
from typing import Final

from zerostate.errors import InvalidQueryError
from zerostate.execution.manifest import MAX_WALL_S
from zerostate.node.control.server import Params, integer, number, text
from zerostate.node.submission import (
    DEFAULT_QUEUE_TIMEOUT_S,
    SpotCheckBy,
    TaskSubmission,
)

MAX_DEADLINE_S: Final = 2.0 * MAX_WALL_S
"""Maximum deadline of a task; it also covers compilation and transfers."""

MAX_QUEUE_S: Final = 86_400.0

MAX_TASK_MEMBERS: Final = 49


def submission_of(params: Params) -> TaskSubmission:
    """Build a `TaskSubmission` from request parameters.

    Parameters are named after its fields, and only ``module_path`` is required.

    Raises:
        InvalidQueryError: A parameter is missing or invalid.
    """
    manifest = params.get("manifest") or {}
    if not isinstance(manifest, dict):
        raise InvalidQueryError("manifest: must be a JSON object")
    files = params.get("files") or {}
    if not isinstance(files, dict):
        raise InvalidQueryError("files: must be a JSON object")
    failed_on = params.get("failed_on") or []
    if not isinstance(failed_on, list):
        raise InvalidQueryError("failed_on: must be a list of peer ids")
    return TaskSubmission(
        module_path=Path(text(params, "module_path")),
        input_path=_path(params, "input_path"),
        manifest=manifest,
        members=integer(params, "members", 1, MAX_TASK_MEMBERS),
        deadline_s=number(params, "deadline_s", 60.0, MAX_DEADLINE_S),
        output_path=_path(params, "output_path"),
        files={name: Path(text(files, name)) for name in files},
        output_dir=_path(params, "output_dir"),
        queue_s=number(params, "queue_s", DEFAULT_QUEUE_TIMEOUT_S, MAX_QUEUE_S),
        trace_headers=trace_headers(params),
        waits_for_absent=params.get("queue_s") is not None,
        spot_check_ratio=_ratio(params, "spot_check_ratio"),
        spot_check_by=_spot_check_by(params.get("spot_check_by")),
        failed_on=frozenset(map(str, failed_on)),
    )


def _spot_check_by(value: object) -> SpotCheckBy | None:
    match value:
        case None | "local" | "executor":
            return value
    raise InvalidQueryError("spot_check_by: must be local or executor")


def _ratio(params: Params, name: str) -> float | None:
    if params.get(name) is None:
        return None
    return 0.0 if params[name] == 0 else number(params, name, 0.0, 1.0)


def trace_headers(params: Params) -> dict[str, str]:
    """Return the parameter ``trace_headers``, or raise `InvalidQueryError`."""
    headers = params.get("trace_headers") or {}
    if not isinstance(headers, dict):
        raise InvalidQueryError("trace_headers: must be a JSON object")
    return {name: text(headers, name) for name in headers}


def _path(params: Params, name: str) -> Path | None:
    return None if params.get(name) is None else Path(text(params, name))
