"""The file of a recorded run: its creation, and the names that mark its spans.

The launcher of ``zerostate run``, the recording and the analysis share them without
importing each other, which would slow down every recorded run.
"""

import os
import re
from pathlib import Path
from typing import Final

from zerostate._base.platform.files import open_file
from zerostate.errors import ConfigError

VARIABLE: Final = "_ZEROSTATE_OUTPUT"
"""Environment variable that holds the file's path."""

TEST_NAME: Final = "test.case.name"
TEST_STATUS: Final = "test.case.result.status"

APPLICATION_HASH: Final = "test.application.hash"
"""Attribute of a test's span that differs if a source file other than a test was edited."""

TEST_FILE: Final = re.compile(
    r"(?:^|/)(?:tests?/|(?:test_[^/]*|[^/]*_tests?|tests?|conftest|factories)\.py$)"
)

BODY_START: Final = "test.body.start"
BODY_END: Final = "test.body.end"
"""Events of a test's span that separate the test from its fixtures."""

BACKGROUND: Final = "test.background"
"""Marks a span that starts in another thread, without the context of the current test."""

LONG_RUNNING: Final = "zerostate.long_running"
"""Marks the root span of a server, a worker or an endless loop, which is not a request."""


def create_run_file(path: str) -> str:
    """Create or empty the file, and return its absolute path.

    Raises:
        ConfigError: The file cannot be written.
    """
    file = Path(path).expanduser().absolute()
    try:
        file.parent.mkdir(parents=True, exist_ok=True)
        # `--output job.py` with a forgotten file name must not destroy the script.
        if file.is_file():
            with file.open("rb") as existing:
                if not b'{"resource'.startswith(existing.read(10)):
                    raise ConfigError(
                        f"{path} exists and is not a recorded run; delete it or choose"
                        " another file"
                    )
        os.close(open_file(file, os.O_WRONLY | os.O_CREAT | os.O_TRUNC))
    except OSError as error:
        raise ConfigError(f"cannot write {path}: {error.strerror}") from error
    return str(file)
