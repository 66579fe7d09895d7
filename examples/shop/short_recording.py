"""Record the four faults and the harmless deployment that CI scores (ten minutes)."""

import argparse
import gzip
import lzma
import signal
import sys
from pathlib import Path

from faults import Event
from install import SOURCE_DIR, ShopError, check_prerequisites, install
from laboratory import record
from reason_cluster import ReasonCluster
from traffic import RATES_PER_S

SEED = 1
TRAFFIC_RATIO = 0.5
"""Half of the laboratory's traffic keeps the recording small enough to commit."""
EVENTS = [
    Event("slow_dependency", "bank", strength=0.8, duration_s=40, quiet_s=20),
    Event("harmless_deployment", "storefront", strength=0, duration_s=0, quiet_s=35),
    Event("tenant", "acme", strength=1, duration_s=30, quiet_s=30),
    Event("failures", "payments", strength=0.9, duration_s=40, quiet_s=55),
    Event("slow_commit", "orders", strength=1, duration_s=25, quiet_s=50),
]


def pack(recording_dir: Path, output_dir: Path) -> None:
    """Copy the files that the scorer needs, compressed with xz instead of gzip."""
    output_dir.mkdir(parents=True, exist_ok=True)
    for file in recording_dir.glob("*.gz"):
        content = lzma.compress(gzip.decompress(file.read_bytes()))
        (output_dir / f"{file.stem}.xz").write_bytes(content)
    names = {"labels.json": "shop-labels.json", "arrivals.json": "arrivals.json"}
    for source, target in names.items():
        text = (recording_dir / source).read_text()
        (output_dir / target).write_text(text.replace(".jsonl.gz", ".jsonl.xz"))


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("output_dir", type=Path, help="directory for the recording")
    output_dir = parser.parse_args().output_dir.resolve()
    build_dir = SOURCE_DIR.parents[1] / "build/shop"
    recording_dir = SOURCE_DIR.parents[1] / "build/lab/short"
    # Stop the child processes on this signal too.
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    for route in RATES_PER_S:
        RATES_PER_S[route] *= TRAFFIC_RATIO
    try:
        check_prerequisites()
        install(build_dir)
        record(build_dir, recording_dir, SEED, EVENTS, ReasonCluster)
    except ShopError as error:
        sys.exit(f"error: {error}")
    pack(recording_dir, output_dir)


if __name__ == "__main__":
    main()
