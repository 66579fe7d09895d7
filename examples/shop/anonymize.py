"""Conversion of captured requests to OTLP JSON Lines without machine-specific values.

``run.py --record`` runs this script with the shop's own interpreter.
"""

import base64
import gzip
import json
import re
import sys
import tempfile
from pathlib import Path

from google.protobuf.json_format import MessageToDict
from install import SOURCE_DIR
from opentelemetry.proto.logs.v1.logs_pb2 import LogsData
from opentelemetry.proto.metrics.v1.metrics_pb2 import MetricsData
from opentelemetry.proto.trace.v1.trace_pb2 import TracesData

MESSAGES = {".traces": TracesData, ".logs": LogsData, ".metrics": MetricsData}
FILES = {"shop.jsonl.gz": {".traces", ".logs"}, "metrics.jsonl.gz": {".metrics"}}
ID_FIELDS = {"traceId", "spanId", "parentSpanId"}

REPLACED_ATTRIBUTES = {
    "container.id": "0" * 64,
    "host.id": "0" * 32,
    "host.name": "shop-host",
    "os.description": "Linux",
    "os.version": "6.0",
    "process.owner": "shop",
}
CELERY_NODE = re.compile(r"\b(celery|gen\d+)@[\w.-]+")
DATA_DIR = re.compile(re.escape(tempfile.gettempdir()) + r"/zerostate-shop-\w+")


def anonymize(value: object, paths: dict[str, str]) -> object:
    match value:
        case {"key": key} if key in REPLACED_ATTRIBUTES:
            return {"key": key, "value": {"stringValue": REPLACED_ATTRIBUTES[key]}}
        case dict():
            return {
                # Unlike protobuf's JSON mapping, OTLP/JSON has hexadecimal ids.
                key: base64.b64decode(item).hex()
                if key in ID_FIELDS
                else anonymize(item, paths)
                for key, item in value.items()
            }
        case list():
            return [anonymize(item, paths) for item in value]
        case str():
            value = DATA_DIR.sub("/var/lib/shop", value)
            for path, replacement in paths.items():
                value = value.replace(path, replacement)
            return CELERY_NODE.sub(r"\1@shop-host", value)
    return value


def main(build_dir: Path, capture_dir: Path, recording_dir: Path) -> None:
    # Most specific first: each directory may be inside a later one.
    paths = {
        str(build_dir): "/opt/shop",
        str(SOURCE_DIR): "/srv/shop",
        str(SOURCE_DIR.parents[1] / "src"): "/opt/zerostate/src",
        str(SOURCE_DIR.parents[1] / ".venv"): "/opt/zerostate/venv",
        f"{sys.base_prefix}/": "/usr/",
        f"{Path.home()}/": "/home/shop/",
    }
    captured = sorted(capture_dir.iterdir())
    for name, suffixes in FILES.items():
        lines = []
        for file in (file for file in captured if file.suffix in suffixes):
            message = MESSAGES[file.suffix].FromString(file.read_bytes())
            request = MessageToDict(message, use_integers_for_enums=True)
            lines.append(json.dumps(anonymize(request, paths), separators=(",", ":")))
        if not lines:
            continue
        content = "\n".join([*lines, ""]).encode()
        (recording_dir / name).write_bytes(gzip.compress(content, mtime=0))


if __name__ == "__main__":
    main(*map(Path, sys.argv[1:]))
