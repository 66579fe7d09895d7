"""A copy of a recording that is small and neutral enough to commit.

    python -m benchmarks.accuracy.pack_recording NAME-labels.json DIRECTORY

Run it on the machine that made the recording, so that it can replace its name and paths.
"""

import argparse
import gzip
import json
import lzma
import re
import sys
import tempfile
from collections.abc import Sequence
from pathlib import Path

from benchmarks.accuracy.recordings import read_recording

_HOST_KEYS = r"host\.name|host\.id|os\.description|os\.version|container\.id"
_HOST_VALUE = re.compile(rf'("key":"(?:{_HOST_KEYS})","value":{{"stringValue":")[^"]*')


def neutral(text: str, paths: Sequence[tuple[str, str]]) -> str:
    """Return OTLP/JSON without the description of its host, and with other directories."""
    run_dir = rf"{re.escape(tempfile.gettempdir())}/tmp\w+"
    text = re.sub(run_dir, "/srv", _HOST_VALUE.sub(r"\1laboratory", text))
    for old, new in paths:
        text = text.replace(old, new)
    return text


def pack(labels_path: Path, directory: Path, paths: Sequence[tuple[str, str]]) -> None:
    directory.mkdir(parents=True, exist_ok=True)
    for file in read_recording(labels_path).files:
        text = neutral(gzip.decompress(file.read_bytes()).decode(), paths)
        (directory / f"{file.stem}.xz").write_bytes(lzma.compress(text.encode()))
    for name in (labels_path.name, json.loads(labels_path.read_text())["arrivals"]):
        text = (labels_path.parent / name).read_text()
        (directory / name).write_text(text.replace(".jsonl.gz", ".jsonl.xz") + "\n")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.partition("\n")[0])
    parser.add_argument("labels", type=Path)
    parser.add_argument("directory", type=Path)
    parser.add_argument(
        "--replace",
        nargs=2,
        action="append",
        default=[],
        metavar=("OLD", "NEW"),
        help="replace other text, such as the recorder's --build-dir",
    )
    arguments = parser.parse_args()
    paths = [
        *arguments.replace,
        (sys.prefix, "/opt/venv"),
        (str(Path(__file__).parents[2]), "/opt/zerostate"),
    ]
    pack(arguments.labels, arguments.directory, paths)


if __name__ == "__main__":
    main()
