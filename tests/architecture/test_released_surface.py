"""Backward compatibility of the public interface with every release."""

import pytest

from architecture.repository import ROOT
from kit.public_surface import breaking_changes, import_tool, name_of, read_surface

RELEASED = sorted((ROOT / "tests/data/released").glob("*/public-surface.txt"))
SECTIONS = [
    "Python",
    "commands",
    "environment variables",
    "HTTP routes",
    "wire protocols",
    "names in traces and metrics",
    "error codes",
    "entry points",
]

CHANGED: dict[str, str] = {
    # Reported change (module prefix optional) -> why it breaks no caller.
    **{
        f"StoreBounds: {change}": "raises a limit"
        for change in (
            "default of max_spans changed from 100000 to 1000000000000",
            "default of max_bytes changed from 536870912 to 20000000000",
            "default of generation_spans changed from 10000 to 65536",
            "default of generation_bytes changed from 33554432 to 67108864",
        )
    },
    **{
        f"ExecutionConfig: {change}": "raises a limit"
        for change in (
            "default of max_input_bytes changed from 8388608 to 67108864",
            "default of max_module_bytes changed from 8388608 to 33554432",
        )
    },
    **{
        f"{config}: default of compile_timeout_s changed from 20.0 to 180.0": "raises a limit"
        for config in ("ExecutionConfig", "NodeConfig")
    },
    "GrpcReceiver: default of max_message_bytes changed from 8388608 to 16777216": "raises"
    " a limit",
    "zerostate task submit: default of deadline changed from 60.0 to None": "None means 60"
    " seconds, or more for a large module",
    **{
        f"{cls}: {change}": "only open_peer_node constructs it"
        for cls, positional, keyword in (
            (
                "PeerNode",
                "peer_id",
                (
                    "host codec requests publisher gossip server presence access"
                    " connections redial relay health dht discovery trust tracer counts"
                ),
            ),
            ("Relay", "config me", "host presence access redial tracer nursery counts"),
            ("Dht", "host identity config", "tracer clock counts"),
        )
        for change in (
            *(f"argument {n} is not {a}" for n, a in enumerate(positional.split(), 1)),
            *(
                f"{a} is not accepted as a keyword"
                for a in f"{positional} {keyword}".split()
            ),
            *(f"{a} is required" for a in ("parts", "events")),
        )
    },
    "BatchConfig: default of max_queue_bytes changed from 8388608 to 33554432": "raises a limit",
    "DestinationConfig: default of max_pending_bytes changed from 8388608 to 33554432": "raises"
    " a limit",
    "BatchConfig: default of max_queue_spans changed from 2048 to None": "None means 2048,"
    " and a burst",
    "RetryConfig: default of max_elapsed_s changed from 300.0 to None": "None means 300"
    " seconds, or more while the queue has room",
    "SanitiseConfig: default of max_value_chars changed from 16384 to None": "None means"
    " 16384, or more if the span limits allow it",
}


@pytest.fixture(scope="module")
def present() -> dict[str, list[str]]:
    return import_tool("public_surface").sections(ROOT)


@pytest.mark.parametrize("section", SECTIONS)
@pytest.mark.parametrize("release", RELEASED, ids=lambda path: path.parent.name)
def test_released_surface_is_preserved(release, section, present) -> None:
    describe = import_tool("public_surface").describe
    lines = {name_of(line): line for line in present[section]}
    problems = []
    for line in read_surface(release)[section]:
        name = name_of(line)
        # A name that is no longer documented or exported must still resolve.
        current = lines.get(name) or (describe(name) if section == "Python" else None)
        if current is None:
            problems.append(f"{name}: was removed")
        else:
            problems += [
                f"{name}: {problem}" for problem in breaking_changes(line, current)
            ]

    unexplained = [
        problem
        for problem in problems
        if problem not in CHANGED
        and not problem.endswith(tuple(f".{change}" for change in CHANGED))
    ]
    assert not unexplained, "\n".join(unexplained)


def test_all_snapshot_sections_are_compared() -> None:
    assert [list(read_surface(path)) for path in RELEASED] == [SECTIONS] * len(RELEASED)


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
