"""Error codes, exit codes, messages."""

import pytest

from zerostate._base.failures import Failure, ReportedError, failure_of
from zerostate.cli.failures import (
    EXIT_CODES,
    EXIT_ENVIRONMENT,
    EXIT_INPUT,
    EXIT_TASK,
    exit_code_of,
    failure_lines,
    one_line,
)
from zerostate.errors import (
    ERROR_CODES,
    PeerUnreachableError,
    PortInUseError,
    TrapError,
)


def test_every_code_in_the_table_exists():
    assert (
        set(EXIT_CODES) - {"interrupted", "terminated", "missing_package"}
        <= ERROR_CODES
    )


@pytest.mark.parametrize(
    ("code", "exit_code"),
    [
        ("trap", EXIT_TASK),
        ("peer_lost", EXIT_TASK),
        ("input_file", EXIT_INPUT),
        ("invalid_module", EXIT_INPUT),
        ("port_in_use", EXIT_ENVIRONMENT),
        ("interrupted", 130),
        ("terminated", 143),
    ],
)
def test_error_code_maps_to_exit_code(code, exit_code):
    assert exit_code_of(Failure(code, "x")) == exit_code


def test_failure_of_preserves_code_and_message():
    assert failure_of(TrapError("unreachable")) == Failure("trap", "unreachable")


def test_reported_error_preserves_original_code():
    assert failure_of(ReportedError("store_locked", "held")) == Failure(
        "store_locked", "held"
    )


def test_empty_message_falls_back_to_class_name():
    assert failure_of(PortInUseError()).message == "PortInUseError"


def test_failure_prints_error_line_and_hint():
    error, hint = failure_lines(Failure("query", "nobody\nanswers"))

    assert error == "error: nobody\\nanswers"
    assert hint.startswith("hint: ")


def test_one_line_truncates_and_escapes():
    assert len(one_line("a" * 5000)) == 1000
    assert one_line("a" * 1000) == "a" * 1000
    assert one_line("tab\tnew\nbell\x07") == "tab\\tnew\\nbell\\x07"


def test_input_file_hint_names_no_option():
    assert "--" not in Failure("input_file", "module /x: no").hint


def test_output_hint_mentions_path():
    assert "path" in Failure("output", "out: not empty; name a new directory").hint


def test_incomplete_trace_is_environment_error():
    assert exit_code_of(Failure("trace_incomplete", "x")) == EXIT_ENVIRONMENT


def test_deadline_hint_covers_compilation_and_execution():
    hint = Failure("deadline", "x").hint
    assert "compile_timeout_s" in hint
    assert "loop" in hint


def test_hint_does_not_depend_on_the_message():
    assert "path" in Failure("input_file", "receipt x: missing").hint


def test_hint_of_an_error_replaces_the_hint_for_its_code():
    failure = failure_of(PeerUnreachableError("x").with_hint("wait\x1b"))

    assert failure_lines(failure) == ["error: x", "hint: wait\\x1b"]
    assert failure_of(ReportedError(**failure.as_json())) == failure
    assert "firewall" in Failure("peer_unreachable", "cannot reach").hint


@pytest.mark.parametrize(
    ("code", "fragment"),
    [
        ("guild_not_formed", "bootstrap"),
        ("guild_not_formed", "zerostate node peers"),
        ("guild_not_formed", "zerostate node unban"),
        ("task_not_found", "evidence_max_age_s"),
        ("guild_full", "zerostate guild show"),
        ("no_executor", "price"),
        ("peer_unreachable", "relay"),
        ("peer_denied", "zerostate node unban"),
    ],
)
def test_network_hints_name_remedy(code, fragment):
    assert fragment in Failure(code, "x").hint


def test_unpaid_tasks_hint_names_alternatives():
    hint = Failure("unpaid_tasks", "3 tasks of yours are not paid").hint

    assert "use another executor" in hint
    assert "contact the operator" in hint
