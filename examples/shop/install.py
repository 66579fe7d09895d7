"""Prerequisite checks and installation of the shop's pinned dependencies."""

import hashlib
import os
import shutil
import subprocess
import sys
from pathlib import Path

SOURCE_DIR = Path(__file__).resolve().parent

AGENT_VERSION = "2.34.0"
AGENT_JAR = f"opentelemetry-javaagent-{AGENT_VERSION}.jar"
AGENT_SHA256 = "da44154cea128257779c8a782b9651fd7c0c6aa177cd3810f9a867ac8509555d"

PREREQUISITES = {
    "Node.js 26 or later": ("node", "npm"),
    "a JDK, version 25 or later": ("java", "javac"),
    "Maven": ("mvn",),
    "PostgreSQL": ("initdb", "postgres", "pg_isready", "psql"),
    "Redis": ("redis-server", "redis-cli"),
}


class ShopError(Exception):
    """A failure that is reported without a traceback."""


def check_prerequisites() -> None:
    # Debian and Ubuntu install PostgreSQL's server programs outside PATH.
    for directory in sorted(Path("/usr/lib/postgresql").glob("*/bin"))[-1:]:
        os.environ["PATH"] += f"{os.pathsep}{directory}"
    problems = [
        f"  {', '.join(missing)}: install {package}"
        for package, programs in PREREQUISITES.items()
        if (missing := [name for name in programs if not shutil.which(name)])
    ]
    if problems:
        raise ShopError(
            "required programs are not on PATH:\n" + "\n".join(problems) + "\n"
            "The recording needs none of them: zerostate trace import --example"
        )


def run(*command: str | Path, cwd: Path, **options: object) -> str:
    """Run a command to completion and return its standard output."""
    result = subprocess.run(
        command, cwd=cwd, capture_output=True, text=True, check=False, **options
    )
    if result.returncode:
        raise ShopError(
            f"{Path(command[0]).name} exited with status {result.returncode}:\n"
            f"{result.stdout}{result.stderr}"
        )
    return result.stdout


def install(build_dir: Path) -> None:
    """Install into `build_dir`, skipping the steps whose inputs are unchanged."""
    build_dir.mkdir(parents=True, exist_ok=True)
    for name, step, source in (
        ("Python", _install_python, "requirements.lock"),
        ("Node", _install_node, "storefront/package-lock.json"),
        ("Java", _install_java, "payments/Payments.java"),
    ):
        inputs = (SOURCE_DIR / source).read_bytes() + AGENT_SHA256.encode()
        digest = hashlib.sha256(inputs).hexdigest()
        stamp = build_dir / f"{name.lower()}.installed"
        if not stamp.exists() or stamp.read_text() != digest:
            print(f"Installing the {name} dependencies into {build_dir}", flush=True)
            step(build_dir)
            stamp.write_text(digest)


def _install_python(build_dir: Path) -> None:
    if not (build_dir / "venv/bin/pip").exists():
        run(sys.executable, "-m", "venv", "venv", cwd=build_dir)
    lock = SOURCE_DIR / "requirements.lock"
    run(build_dir / "venv/bin/pip", "install", "--no-deps", "-r", lock, cwd=build_dir)


def _install_node(build_dir: Path) -> None:
    for name in ("package.json", "package-lock.json"):
        shutil.copy(SOURCE_DIR / "storefront" / name, build_dir)
    run("npm", "ci", "--ignore-scripts", "--no-audit", "--no-fund", cwd=build_dir)


def _install_java(build_dir: Path) -> None:
    agent = build_dir / AGENT_JAR
    if not agent.exists():
        artifact = f"io.opentelemetry.javaagent:opentelemetry-javaagent:{AGENT_VERSION}"
        options = (f"-Dartifact={artifact}", f"-DoutputDirectory={build_dir}")
        run("mvn", "--batch-mode", "dependency:copy", *options, cwd=build_dir)
    digest = hashlib.sha256(agent.read_bytes()).hexdigest()
    if digest != AGENT_SHA256:
        raise ShopError(
            f"{agent} has SHA-256 {digest}, expected {AGENT_SHA256}; delete it and retry"
        )
    run("javac", "-d", "classes", SOURCE_DIR / "payments/Payments.java", cwd=build_dir)
