"""Command-line interface for the tracing stack and the task network.

The CLI drives both through their external interfaces: processes and their ready lines,
the node's control socket and the stack's query API. Neither this module nor ``zerostate
--help`` imports heavy dependencies.
"""

import gc
import os
import sys

_ENVIRONMENT_EXIT = 3
"""Exit code for a missing dependency; see `zerostate.cli.failures`."""

GC_THRESHOLD = 50_000
"""Allocations between garbage collections (CPython's default is 700).

Imports create many long-lived objects. Rescanning them at the default threshold would
account for a tenth of the startup time.
"""

_LIBRARY_HELP = """\
Usage: zerostate [--version] [--help] COMMAND [ARGUMENTS]

Commands:
  run   Trace an unmodified Python program; see `zerostate run --help`.
  diff  Compare the calls, errors and times of two runs.

Only the library is installed. For the other commands, install an extra:
  To query a tracing stack:
    {cli}
  To run one, with `zerostate up`:
    {stack}
  To also run a peer of the task network:
    {all}"""


def _exit_on_sigterm() -> None:
    """Restore the default action, which the kernel denies to a container's first process."""
    import signal  # noqa: PLC0415  # only in containers

    signal.signal(signal.SIGTERM, lambda number, _frame: os._exit(128 + number))


def entry_point() -> None:
    arguments = sys.argv[1:]
    if arguments[:1] == ["run"]:
        # Bypasses Typer, which is slow to import and absent without the cli extra.
        from zerostate.cli.run import entry  # noqa: PLC0415  # see above

        sys.exit(entry.main(arguments[1:]))
    if os.getpid() == 1:
        _exit_on_sigterm()
    gc.set_threshold(GC_THRESHOLD)
    try:
        from zerostate.cli.main import main  # noqa: PLC0415  # may be missing
    except ModuleNotFoundError as exc:
        from zerostate.cli.extras import missing_package  # noqa: PLC0415  # error path only

        missing = missing_package(exc, arguments)
        if missing is None:
            raise
        if arguments[:1] == ["diff"]:
            from zerostate.cli.diff import execution  # noqa: PLC0415  # likewise

            sys.exit(execution.main(arguments[1:]))
        if arguments in ([], ["--help"], ["-h"], ["--version"]):
            _describe_library(is_version=arguments == ["--version"])
            return
        print(f"error: {missing}", file=sys.stderr)
        sys.exit(_ENVIRONMENT_EXIT)
    except KeyboardInterrupt:
        sys.exit(130)
    code = main(arguments)
    # Skip the full garbage collection at interpreter shutdown.
    gc.freeze()
    sys.exit(code)


def _describe_library(*, is_version: bool) -> None:
    from zerostate import __version__  # noqa: PLC0415  # only without the cli extra
    from zerostate._base.platform.installation import install_command  # noqa: PLC0415  # likewise

    if is_version:
        print(f"zerostate {__version__}")
    else:
        commands = {name: install_command(name) for name in ("cli", "stack", "all")}
        print(_LIBRARY_HELP.format_map(commands))
