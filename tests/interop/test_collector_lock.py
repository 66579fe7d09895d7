"""The Collector's build inputs are pinned, hashed and free of registry URLs."""

from architecture.repository import ROOT
from interop.collector_program import FOLDER, LOCKS, MANIFEST, VERSION


def test_collector_modules_are_pinned_with_hashes() -> None:
    pinned, hashes = ((FOLDER / name).read_text() for name in LOCKS)
    components = [
        component["gomod"]
        for name in MANIFEST.keys() - {"dist"}
        for component in MANIFEST[name]
    ]

    assert components
    for module in components:
        assert f"\t{module}\n" in pinned
        assert f"{module} h1:" in hashes
    assert "://" not in pinned + hashes


def test_tested_collector_version_matches_deployed_image() -> None:
    compose = (ROOT / "deployments" / "docker-compose.yml").read_text()
    assert f"image: otel/opentelemetry-collector-contrib:{VERSION}\n" in compose
