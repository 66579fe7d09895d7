"""The installation hint of the command that prints the DDL for a ClickHouse cluster.

``python -m`` imports the packages around a module before it runs the module, so the
command cannot handle their missing dependencies itself. This module needs no extra.
"""

import sys
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Final

from zerostate._base.platform.installation import install_command

_COMMAND: Final = "zerostate.stack.store.clickhouse.cluster"
_EXIT_CODE: Final = 3
"""The code with which the ``zerostate`` command reports a missing package."""


@contextmanager
def hint_if_missing() -> Iterator[None]:
    """Exit with a hint if this process is the command and a dependency is missing.

    In any other process, the `ModuleNotFoundError` propagates.
    """
    try:
        yield
    except ModuleNotFoundError as error:
        module = (error.name or "").partition(".")[0]
        is_command = not {_COMMAND, f"-m{_COMMAND}"}.isdisjoint(sys.orig_argv)
        if not is_command or module in {"", "zerostate", *sys.stdlib_module_names}:
            raise
        sys.stderr.write(
            f"error: printing the DDL requires {module}, which is not installed; "
            f"run: {install_command('stack,clickhouse')}\n"
        )
        raise SystemExit(_EXIT_CODE) from error
