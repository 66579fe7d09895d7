"""Files of components that are no longer in the configuration."""

import sqlite3
from collections.abc import Collection, Iterator
from contextlib import closing, suppress
from pathlib import Path
from urllib.parse import unquote


def left_over(directory: Path, used: Collection[Path]) -> Iterator[str]:
    """Yield a sentence about each file in `directory` with spans that nobody will take."""
    for path in sorted(directory.glob("*.db")):
        if path not in used and (count := _requests_in(path)):
            yield (
                f"{path} holds {count} requests for “{unquote(path.stem)}”, which is not in "
                "the configuration any more; put it back to go on with them, or delete the "
                "file"
            )


def _requests_in(path: Path) -> int:
    # Processors and exporters have the same name for what waits.
    with suppress(sqlite3.Error), closing(sqlite3.connect(path)) as db:
        [count] = db.execute("select count(*) from request").fetchone()
        return int(count)
    return 0
