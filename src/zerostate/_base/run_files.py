"""Creation of the file of a recorded run.

It is separate from `zerostate.telemetry.run_file`, because the launcher of ``zerostate run``
would import the entire library only to replace itself with the program.
"""

import os
from pathlib import Path
from typing import Final

from zerostate._base.platform.files import open_file
from zerostate.errors import ConfigError

VARIABLE: Final = "_ZEROSTATE_OUTPUT"
"""Environment variable that holds the file's path."""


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
