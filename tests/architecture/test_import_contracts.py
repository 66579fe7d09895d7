"""Each import contract in pyproject.toml detects a violation."""

import shutil
import subprocess
import sys
import tomllib
from pathlib import Path

from architecture.repository import ROOT, SOURCE, package_files

VIOLATIONS = {
    # Contract -> (importing module, imported module). The test adds the reverse import
    # that the cycle needs.
    "the CLI is above the network and the stack, which are independent": (
        "node",
        "zerostate.stack",
    ),
    "the MCP server is above the commands whose text it returns": (
        "cli.stack",
        "zerostate.cli.mcp",
    ),
    "the network is layered": ("telemetry", "zerostate.p2p"),
    "the stack is layered": ("stack.otlp", "zerostate.stack.store"),
    "the store is layered": ("stack.store.model", "zerostate.stack.store.queries"),
    "the segment store is layered": (
        "stack.store.segments.format",
        "zerostate.stack.store.segments.read",
    ),
    "the analyses of spans build on their reading": (
        "trace_analysis.reading",
        "zerostate.trace_analysis.timing",
    ),
    "the stages of incidents are layered": (
        "trace_analysis.incidents.measure",
        "zerostate.trace_analysis.incidents.search",
    ),
    "the stack does not import the network": ("stack", "zerostate.guild"),
    "the network does not import the stack": ("execution", "zerostate.stack"),
    "execution and payment do not import networking code": ("payment", "zerostate.p2p"),
    "libp2p is confined to one package": ("p2p", "libp2p"),
    "wasmtime is confined to one package": ("execution", "wasmtime"),
    "OpenTelemetry is confined to telemetry, tracing modules and the OTLP codec": (
        "guild",
        "opentelemetry.trace",
    ),
    "the MCP SDK is confined to one package": ("cli.stack", "mcp"),
    "web3 and the EVM are confined to one package each": ("payment", "web3"),
    "query engines are confined to their store backends": (
        "stack.query",
        "clickhouse_connect",
    ),
    "the stack does not import network dependencies": ("stack.store", "trio"),
    "stack dependencies are confined to the stack": ("node", "starlette"),
    "the telemetry library has no heavy dependencies": ("semconv", "pydantic"),
    "production code does not import test utilities": ("cli", "zerostate.testing"),
    "the payment state machine is pure": ("payment.state", "time"),
    "no import cycles between siblings, at any depth": (
        "evidence",
        "zerostate.telemetry",
    ),
}


def declared_contracts() -> set[str]:
    pyproject = tomllib.loads((ROOT / "pyproject.toml").read_text())
    contracts = pyproject["tool"]["importlinter"]["contracts"]
    return {contract["name"] for contract in contracts}


def empty_copy_of_the_package(root: Path) -> Path:
    """Copy the package as empty modules, so that the import graph builds quickly."""
    for path in package_files():
        stub = root / "zerostate" / path.relative_to(SOURCE)
        stub.parent.mkdir(parents=True, exist_ok=True)
        stub.touch()
    shutil.copy(ROOT / "pyproject.toml", root)
    return root / "zerostate"


def module_file(package: Path, module: str) -> Path:
    path = package.joinpath(*module.split("."))
    return path / "__init__.py" if path.is_dir() else path.with_suffix(".py")


def lint_imports(root: Path) -> subprocess.CompletedProcess[str]:
    return subprocess.run(
        [Path(sys.executable).with_name("lint-imports"), "--no-cache", "--no-logo"],
        cwd=root,
        env={"PYTHONPATH": str(root), "PATH": "/usr/bin:/bin", "COLUMNS": "200"},
        capture_output=True,
        text=True,
        check=False,
        timeout=60,
    )


def test_every_contract_has_a_violation_case() -> None:
    assert set(VIOLATIONS) == declared_contracts()


def test_each_contract_is_broken_by_its_violation(tmp_path: Path) -> None:
    package = empty_copy_of_the_package(tmp_path)
    reverse_import = ("telemetry", "zerostate.evidence")
    for module, imported in [*VIOLATIONS.values(), reverse_import]:
        with module_file(package, module).open("a") as file:
            file.write(f"import {imported}\n")

    result = lint_imports(tmp_path)

    assert result.returncode == 1, result.stdout + result.stderr
    for contract in VIOLATIONS:
        assert f"{contract} BROKEN" in result.stdout


def test_contracts_hold_without_violations(tmp_path: Path) -> None:
    empty_copy_of_the_package(tmp_path)

    result = lint_imports(tmp_path)

    assert result.returncode == 0, result.stdout + result.stderr
