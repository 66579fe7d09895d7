"""The command line: it starts either half, and reads what they say.

It stands above both halves and talks to them from outside only: processes, their
ready lines, the node's control socket and the stack's query API. Nothing heavy is
imported here or by ``zerostate --help``.
"""

import gc
import sys

_ENVIRONMENT_EXIT = 3
"""Exit code of a missing prerequisite; the table is in `zerostate.cli.failures`."""

GC_THRESHOLD = 50_000
"""New objects between two garbage collections (Python's own default is 700).

A command begins by loading many objects that all stay; looking among them for garbage
again and again would be a tenth of its start.
"""


def entry_point() -> None:
    """Run the ``zerostate`` command and end the process with its exit code."""
    arguments = sys.argv[1:]
    gc.set_threshold(GC_THRESHOLD)
    try:
        from zerostate.cli.main import main  # noqa: PLC0415  # may be missing
    except ModuleNotFoundError as exc:
        from zerostate.cli.extras import missing_package  # noqa: PLC0415  # seldom used

        missing = missing_package(exc, arguments)
        if missing is None:
            raise
        print(f"error: {missing}", file=sys.stderr)
        sys.exit(_ENVIRONMENT_EXIT)
    except KeyboardInterrupt:
        sys.exit(130)
    code = main(arguments)
    # Python would look for garbage in all that was loaded before it ends.
    gc.freeze()
    sys.exit(code)
