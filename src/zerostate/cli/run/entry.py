"""The entry point of ``zerostate run``, before the launcher is imported."""

import os
import sys
from collections.abc import Sequence


def main(arguments: Sequence[str], *, own_python: bool = False) -> int:
    """Run the launcher; `own_python` makes it ignore the active environment."""
    # These directories are the program's, whose modules may have standard names.
    listed = os.environ.get("PYTHONPATH", "").split(os.pathsep)
    programs = {os.path.abspath(entry) for entry in (*listed, "")}  # noqa: PTH100  # as `site` does
    sys.path.sort(key=programs.__contains__)
    from zerostate.cli.run import launcher  # noqa: PLC0415  # see above

    return launcher.main(arguments, own_python=own_python)
