"""Exports of the `zerostate` and `zerostate.telemetry` packages."""

import ast
from importlib import import_module
from types import ModuleType

import pytest

from architecture.repository import SOURCE

TOP_LEVEL_NAMES = {"TelemetryConfig", "TelemetryHandle", "__version__", "init_tracer"}


def reexported(module: str) -> set[str]:
    """Return the names that a package's `__init__.py` re-exports as `X as X`."""
    path = SOURCE.joinpath(*module.split(".")[1:], "__init__.py")
    return {
        alias.name
        for node in ast.walk(ast.parse(path.read_text()))
        if isinstance(node, ast.ImportFrom)
        for alias in node.names
        if alias.asname == alias.name
    }


def test_top_level_package_exports_only_the_entry_points() -> None:
    zerostate = import_module("zerostate")

    assert set(zerostate.__all__) == TOP_LEVEL_NAMES
    assert reexported("zerostate") == TOP_LEVEL_NAMES - {"__version__"}
    with pytest.raises(AttributeError, match="has no attribute 'nonsense'"):
        _ = zerostate.nonsense


def test_telemetry_lists_every_public_name_in_all() -> None:
    telemetry = import_module("zerostate.telemetry")
    public = {
        name
        for name, value in vars(telemetry).items()
        if not name.startswith("_") and not isinstance(value, ModuleType)
    }

    assert sorted(telemetry.__all__) == telemetry.__all__
    assert set(telemetry.__all__) == public == reexported("zerostate.telemetry")


@pytest.mark.parametrize("module", ["zerostate", "zerostate.telemetry"])
def test_every_name_in_all_resolves(module: str) -> None:
    package = import_module(module)

    assert [name for name in package.__all__ if not hasattr(package, name)] == []
