"""Generate the ``_pb2.py`` and ``_pb2.pyi`` file of each ``.proto`` file in src.

python tools/generators/generate_proto.py            write the files
python tools/generators/generate_proto.py --check    exit 1 if one of them is stale

The output depends on the version of protoc, which the pin of grpcio-tools determines.
"""

import sys
from pathlib import Path
from tempfile import TemporaryDirectory

from generate_semconv import ROOT, write_or_check
from grpc_tools import protoc

SOURCES = ROOT / "src"


def render() -> dict[Path, str]:
    """Return the contents of each generated file."""
    protos = sorted(path.relative_to(SOURCES) for path in SOURCES.rglob("*.proto"))
    with TemporaryDirectory() as out:
        options = [f"--proto_path={SOURCES}", f"--python_out={out}", f"--pyi_out={out}"]
        if status := protoc.main(["protoc", *options, *map(Path.as_posix, protos)]):
            sys.exit(status)
        return {
            SOURCES / path.relative_to(out): path.read_text()
            for path in sorted(Path(out).rglob("*_pb2.py*"))
        }


if __name__ == "__main__":
    files = render()
    committed = {*SOURCES.rglob("*_pb2.py"), *SOURCES.rglob("*_pb2.pyi")}
    if orphans := sorted(map(str, committed - files.keys())):
        sys.exit(f"no .proto file generates {', '.join(orphans)}")
    sys.exit(write_or_check(files, "make proto"))
