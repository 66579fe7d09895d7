"""Installation of the pinned programs, which is the only step that uses the network."""

import shutil
import subprocess
import sys
from pathlib import Path

from benchmarks.accuracy.real_applications.application import Application

TOOLS = ("traefik=3.7.1", "redis-server=8.8.0")


def install(application: Application, build_dir: Path) -> None:
    """Install the proxy, the cache and the application, unless they are installed."""
    tools_dir = build_dir / "tools"
    if not (tools_dir / "bin/traefik").exists():
        _run("micromamba", "create", "-y", "-p", tools_dir, "-c", "conda-forge", *TOOLS)

    target_dir = build_dir / application.name
    _install_packages(application, target_dir)
    for name, content in application.replaced_files.items():
        (target_dir / name).write_text(content)


def _install_packages(application: Application, target_dir: Path) -> None:
    name = "requirements.txt" if application.is_python else "package.json"
    pins, installed_pins = application.source_dir / name, target_dir / "installed"
    if installed_pins.exists() and installed_pins.read_text() == pins.read_text():
        return
    if application.is_python:
        uv = (sys.executable, "-m", "uv")
        _run(*uv, "venv", "--clear", "--python", sys.executable, target_dir)
        _run(*uv, "pip", "install", "--python", target_dir, "-r", pins)
    else:
        target_dir.mkdir(exist_ok=True)
        shutil.copy(pins, target_dir)
        options = ("--ignore-scripts", "--no-audit", "--no-fund", "--legacy-peer-deps")
        _run("npm", "install", "--prefix", target_dir, *options)
    shutil.copy(pins, installed_pins)


def _run(*command: str | Path) -> None:
    subprocess.run(command, check=True)
