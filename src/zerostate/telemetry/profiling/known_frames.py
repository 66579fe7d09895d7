"""The functions of the table of private names, in the libraries that are imported."""

import functools
from types import CodeType, FrameType, ModuleType
from typing import Final

from zerostate.telemetry.runtime.private_frames import Role
from zerostate.telemetry.runtime.private_patches import PATCHES, patch_when_imported

_known: Final[dict[tuple[str, str], tuple[Role, str]]] = {}
"""The role and the variable by file and qualified name; hashing code objects is slow."""

_UNKNOWN: Final = None, ""


@functools.cache
def recognise(*roles: Role) -> frozenset[str]:
    """Look for the functions of `roles` in each module when it is imported.

    Returns:
        The names of these modules.
    """
    modules = frozenset(
        name
        for name, patch in PATCHES.items()
        if any(frame.role in roles for frame in patch.frames)
    )
    for name in sorted(modules):
        patch_when_imported(name, _register)
    return modules


def _register(module: ModuleType) -> None:
    for frame in PATCHES[module.__name__].frames:
        for code, variable in frame.find(module):
            _known[code.co_filename, code.co_qualname] = frame.role, variable


def role_of(code: CodeType) -> Role | None:
    return _known.get((code.co_filename, code.co_qualname), _UNKNOWN)[0]


def variable_of(frame: FrameType) -> object:
    """Return the value of the variable that the table names for `frame`, or None."""
    code = frame.f_code
    _, variable = _known.get((code.co_filename, code.co_qualname), _UNKNOWN)
    if not variable:
        return None
    name, *attributes = variable.split(".")
    value = frame.f_locals.get(name)
    for attribute in attributes:
        value = getattr(value, attribute, None)
    return value
