"""The JavaScript peer's lock file is pinned, hashed and independent of any registry."""

import json

from interop.js_peer import FOLDER, LOCK


def test_lock_pins_every_package_with_a_hash() -> None:
    declared: dict[str, str] = json.loads((FOLDER / "package.json").read_text())[
        "dependencies"
    ]
    locked = json.loads(LOCK.read_text())["packages"]

    assert locked.pop("")["dependencies"] == declared
    for name, version in declared.items():
        assert locked[f"node_modules/{name}"]["version"] == version
    assert [p for p, entry in locked.items() if "integrity" not in entry] == []


def test_lock_contains_no_url() -> None:
    assert "://" not in LOCK.read_text()
