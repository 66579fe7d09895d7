"""pytest plugin: the `capspans` fixture and the ``--zerostate`` options.

pytest loads this module in every session, so OpenTelemetry is imported only on use.
"""

import os
from collections.abc import Generator, Iterator
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

import pytest

if TYPE_CHECKING:
    from argparse import Namespace

    import pluggy

    from zerostate.testing import CapturedSpans
    from zerostate.testing.session import TracingSession

_SESSION: Final = pytest.StashKey["TracingSession"]()
_NOTES: Final = pytest.StashKey[list[str]]()

_OUTPUT_OPTION: Final = "--zerostate-output"

_OUTPUT_VARIABLE: Final = "_ZEROSTATE_OUTPUT"
"""`run_file.VARIABLE`, which ``zerostate run --output`` and the xdist controller set."""


def pytest_addoption(parser: pytest.Parser) -> None:
    group = parser.getgroup("zerostate", "tracing")
    group.addoption(
        "--zerostate",
        action="store_true",
        help="Export one trace per test to OTEL_EXPORTER_OTLP_ENDPOINT"
        " (default: http://localhost:4318).",
    )
    group.addoption(
        "--zerostate-endpoint",
        metavar="URL",
        help="Export one trace per test to this OTLP endpoint.",
    )
    group.addoption(
        _OUTPUT_OPTION,
        metavar="FILE",
        help="Activate the installed instrumentations, and write one trace per test to"
        " FILE, for 'zerostate diff'.",
    )


# Before pytest-django sets up Django, and before conftest.py opens a connection.
@pytest.hookimpl(tryfirst=True)
def pytest_load_initial_conftests(early_config: pytest.Config) -> None:
    options = early_config.known_args_namespace
    _attach_output_path(early_config)
    if options.zerostate_output or os.environ.get(_OUTPUT_VARIABLE):
        _start(early_config, options)


def _attach_output_path(config: pytest.Config) -> None:
    """Handle ``--zerostate-output FILE`` without an equals sign.

    pytest looks for its configuration before it knows this option, and takes an existing
    FILE for the place of the tests. The workers of xdist always find that it exists.
    """
    arguments = list(config.invocation_params.args)
    if _OUTPUT_OPTION not in arguments[:-1]:
        return
    index = arguments.index(_OUTPUT_OPTION)
    path = Path(arguments[index + 1]).absolute()
    attached = f"{_OUTPUT_OPTION}={arguments[index + 1]}"
    is_outside = not path.resolve().is_relative_to(Path.cwd())
    is_misled = config.inipath is None and config.rootpath != Path.cwd()
    if is_outside and is_misled and path.exists():
        raise pytest.UsageError(
            f"pytest has taken the existing file for a test path; write {attached}"
        )
    arguments[index : index + 2] = [attached]
    object.__setattr__(config.invocation_params, "args", tuple(arguments))


def pytest_configure(config: pytest.Config) -> None:
    # The earlier hook is not called if conftest.py loads this plugin.
    if _NOTES not in config.stash:
        _start(config, config.option)


def _start(config: pytest.Config, options: "Namespace") -> None:
    endpoint, path = options.zerostate_endpoint, options.zerostate_output
    exports = bool(endpoint or options.zerostate)
    inherited = os.environ.get(_OUTPUT_VARIABLE)
    if not (exports or path or inherited):
        return
    _skip_assertion_rewriting(config)
    from zerostate._base.run_files import create_run_file  # noqa: PLC0415  # only on use
    from zerostate.errors import ConfigError  # noqa: PLC0415  # likewise

    notes = config.stash[_NOTES] = []
    patch = pytest.MonkeyPatch()
    config.add_cleanup(patch.undo)
    try:
        if path and not (inherited and "PYTEST_XDIST_WORKER" in os.environ):
            patch.setenv(_OUTPUT_VARIABLE, create_run_file(path))
        session = _session(config)
        session.start_export(
            endpoint, config.rootpath.name or "pytest", exports=exports
        )
    except ConfigError as error:
        raise pytest.UsageError(f"--zerostate: {error}") from error
    if path or inherited:
        session.instrument(notes.append, exports=exports)
    if endpoint:
        # For an application that configures its own provider, and for subprocesses.
        patch.setenv("OTEL_EXPORTER_OTLP_ENDPOINT", endpoint)


def _skip_assertion_rewriting(config: pytest.Config) -> None:
    """Let the rest of this package load from its installed bytecode.

    pytest parses and compiles every module of a plugin's package again, which takes about
    a second unless it has a cache. ``PYTEST_DONT_REWRITE`` does not prevent that, and
    there is no public way to unmark a package.
    """
    hook = getattr(config.pluginmanager, "rewrite_hook", None)
    marked: set[str] = getattr(hook, "_must_rewrite", set())
    marked.discard("zerostate")


def pytest_terminal_summary(terminalreporter: Any, config: pytest.Config) -> None:  # noqa: ANN401  # public only in new versions
    for note in config.stash.get(_NOTES, ()):
        terminalreporter.write_line(f"zerostate: {note}")


def pytest_collection_finish(session: pytest.Session) -> None:
    # Before any fixture opens a connection that a later test uses.
    if any("capspans" in getattr(item, "fixturenames", ()) for item in session.items):
        _session(session.config).instrument_calls()


@pytest.fixture
def capspans(request: pytest.FixtureRequest) -> Iterator["CapturedSpans"]:
    """Capture the spans that end during the test, from the global tracer provider."""
    with _session(request.config).capture() as captured:
        yield captured


def _session(config: pytest.Config) -> "TracingSession":
    if _SESSION not in config.stash:
        _skip_assertion_rewriting(config)
        from zerostate.testing.session import (  # noqa: PLC0415  # only on use
            TracingSession,
        )

        session = config.stash[_SESSION] = TracingSession()
        config.pluginmanager.register(_Hooks(session))
        config.add_cleanup(session.close)
    return config.stash[_SESSION]


class _Hooks:
    """Per-test hooks, registered when the fixture or the option is first used."""

    def __init__(self, session: "TracingSession") -> None:
        self._session = session

    # `hookwrapper`, because `wrapper` needs pluggy 1.2 and would break older pytest.
    @pytest.hookimpl(hookwrapper=True)
    def pytest_runtest_protocol(self, item: pytest.Item) -> Iterator[None]:
        with self._session.trace_test(item.nodeid, getattr(item, "function", None)):
            yield

    @pytest.hookimpl(tryfirst=True)
    def pytest_runtest_setup(self) -> None:
        self._session.start_attempt()

    @pytest.hookimpl(hookwrapper=True, trylast=True)
    def pytest_runtest_call(self, item: pytest.Item) -> Iterator[None]:
        is_random = item.get_closest_marker("hypothesis") is not None
        with self._session.trace_body(is_random=is_random):
            yield

    @pytest.hookimpl(hookwrapper=True, tryfirst=True)
    def pytest_runtest_makereport(
        self, call: "pytest.CallInfo[None]"
    ) -> Generator[None, "pluggy.Result[pytest.TestReport]", None]:
        report = (yield).get_result()
        if report.failed:
            error = call.excinfo.value if call.excinfo else None
            report.sections += self._session.record_failure(error)
        elif report.skipped or report.when == "call":
            self._session.record_status("skipped" if report.skipped else "pass")
