"""The task that a request on the control socket describes."""

from pathlib import Path
from typing import Final

from zerostate.errors import InvalidQueryError
from zerostate.node.control.server import Params, number, text, whole_number
from zerostate.node.submission import LONGEST_IN_QUEUE_S, TaskSubmission

MAX_DEADLINE_S: Final = 3600.0
"""Longest task that a caller may wait for, in seconds."""

MAX_QUEUE_S: Final = 86_400.0
"""Longest time that a task may wait for an executor that is free, in seconds."""

MAX_TASK_MEMBERS: Final = 49
"""Most members that a task's guild may wait for."""


def submission_of(params: Params) -> TaskSubmission:
    """Return the task that a request describes.

    ``module_path``; if given, ``input_path``, and ``files``: an object with the path of
    each by the module's name for it; ``manifest``: fields of it to set;
    ``members`` that its guild waits for; ``deadline_s`` from when an executor has taken
    it; ``queue_s`` until then; ``output_path`` for standard output, ``output_dir``
    for the files that the module writes.

    Raises:
        InvalidQueryError: Something is missing, or not as it should be.
    """
    manifest = params.get("manifest") or {}
    if not isinstance(manifest, dict):
        raise InvalidQueryError("manifest: not a JSON object")
    files = params.get("files") or {}
    if not isinstance(files, dict):
        raise InvalidQueryError("files: not a JSON object")
    return TaskSubmission(
        module_path=Path(text(params, "module_path")),
        input_path=_path(params, "input_path"),
        manifest=manifest,
        members=whole_number(params, "members", 1, MAX_TASK_MEMBERS),
        deadline_s=number(params, "deadline_s", 60.0, MAX_DEADLINE_S),
        output_path=_path(params, "output_path"),
        files={name: Path(text(files, name)) for name in files},
        output_dir=_path(params, "output_dir"),
        queue_s=number(params, "queue_s", LONGEST_IN_QUEUE_S, MAX_QUEUE_S),
    )


def _path(params: Params, name: str) -> Path | None:
    return None if params.get(name) is None else Path(text(params, name))
