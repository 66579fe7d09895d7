"""What the user documentation of the latest release shows keeps working."""

import pytest

from architecture.repository import ROOT
from kit.public_surface import breaking_changes, import_tool, name_of, read_surface

RELEASED = read_surface(ROOT / "tests/data/released/public-surface.txt")

COMPATIBLE = {
    # Reported change (module prefix optional) -> why it breaks no caller.
    "BatchConfig: default of max_queue_bytes changed from 8388608 to 33554432": "raises a limit",
    "DestinationConfig: default of max_pending_bytes changed from 8388608 to 33554432": "raises"
    " a limit",
    "BatchConfig: default of max_queue_spans changed from 2048 to None": "None means 2048,"
    " and a burst",
    "RetryConfig: default of max_elapsed_s changed from 300.0 to None": "None means 300"
    " seconds, or more while the queue has room",
    **{
        f"ChannelManager: {change}": "only open_channels constructs it"
        for change in (
            "argument 1 is not means",
            "means is not accepted as a keyword",
            "ctx is required",
        )
    },
}

REMOVED = ("zerostate task run", "ZEROSTATE_PARENT_PID")
"""The changelog must have an upgrade step for each of these."""


def test_released_surface_is_preserved() -> None:
    tool = import_tool("public_surface")
    present = tool.sections(ROOT)
    present["Python"] = filter(
        None, map(tool.describe, map(name_of, RELEASED["Python"]))
    )
    problems = []
    for section, released in RELEASED.items():
        assert released, section
        lines = {name_of(line): line for line in present[section]}
        for line in released:
            name = name_of(line)
            changes = (
                breaking_changes(line, lines[name])
                if name in lines
                else ["was removed"]
            )
            problems += [f"{name}: {change}" for change in changes]

    explained = (*COMPATIBLE, *(f"{name}: was removed" for name in REMOVED))
    unexplained = [each for each in problems if not each.endswith(explained)]
    assert not unexplained, "\n".join(unexplained)


@pytest.mark.parametrize("name", REMOVED)
def test_removed_name_has_an_upgrade_step(name) -> None:
    assert f"`{name}`" in (ROOT / "CHANGELOG.md").read_text()


@pytest.mark.parametrize(
    ("released", "present", "problem"),
    [
        ("f(a)", "f", "is not callable"),
        ("f(a, b)", "f(b, a)", "argument 1 is not a"),
        ("f(a)", "f(*, a)", "argument 1 is not a"),
        ("f(a)", "f(a, /)", "a is not accepted as a keyword"),
        ("f(*, a=1)", "f()", "a is not accepted as a keyword"),
        ("f(a=1)", "f(a)", "a is required"),
        ("f(a)", "f(a, b)", "b is required"),
        ("f(a=1)", "f(a=2)", "default of a changed from 1 to 2"),
    ],
)
def test_breaking_signature_change_is_detected(released, present, problem) -> None:
    assert problem in breaking_changes(released, present)


@pytest.mark.parametrize(
    ("released", "present"),
    [
        ("f(a, *, b=1)", "f(a, b=1, *more, c=2)"),
        ("f(a, b=1)", "f(*args, **kwargs)"),
        ("f(a)", "f(a=None)"),
        ("CONSTANT", "CONSTANT"),
    ],
)
def test_compatible_signature_change_is_accepted(released, present) -> None:
    assert list(breaking_changes(released, present)) == []
