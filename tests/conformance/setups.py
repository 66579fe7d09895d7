"""The setups that the files `applications/*/setups.toml` define."""

import tomllib
from dataclasses import dataclass, field
from pathlib import Path

SUITE_DIR = Path(__file__).parent
ROOT = SUITE_DIR.parents[1]
BUILD_DIR = ROOT / "build/conformance"
SERVICE = "shop"


@dataclass(frozen=True)
class Setup:
    """An application with one kind of instrumentation. README.md describes the keys."""

    name: str
    source_dir: Path
    title: str
    versions: str
    build: str
    run: str
    env: dict[str, str] = field(default_factory=dict)
    protocol: str = "http"
    proxy: str | None = None
    remedies: str | None = None
    remedy: dict[str, str] = field(default_factory=dict)

    @property
    def build_dir(self) -> Path:
        return BUILD_DIR / self.source_dir.name

    @property
    def telemetry_path(self) -> Path:
        return SUITE_DIR / "recordings" / self.name / "telemetry.jsonl.xz"

    @property
    def client_path(self) -> Path:
        return self.telemetry_path.with_name("client.json")


def load_setups() -> dict[str, Setup]:
    return {
        name: Setup(name, path.parent, **table)
        for path in sorted(SUITE_DIR.glob("applications/*/setups.toml"))
        for name, table in tomllib.loads(path.read_text()).items()
    }
