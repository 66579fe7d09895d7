"""Validation rules for the shell commands in the documentation.

A command without a rule fails the test. Cheap commands are executed. For the others, the
rule checks that the targets, options, files and services exist.
"""

import itertools
import re
import shlex
import subprocess
import sys
import tempfile
from functools import cache
from importlib.util import find_spec
from pathlib import Path

import yaml
from typer.testing import CliRunner

from architecture.repository import ROOT
from zerostate.cli.main import app
from zerostate.stack.config.settings import StackConfig
from zerostate.telemetry.program.advice import SEPARATE
from zerostate.telemetry.settings.known_variables import KNOWN_VARIABLES

_BIN = Path(sys.executable).parent
_ENVIRONMENT = KNOWN_VARIABLES | {
    "CLICKHOUSE_PASSWORD",
    "CLICKHOUSE_USER",
    "OTEL_INSTRUMENTATION_GENAI_CAPTURE_MESSAGE_CONTENT",
    "PYTHONPATH",
    "XDG_DATA_HOME",
    "ZEROSTATE_REQUIRE",
}


def check(line: str) -> None:
    """Validate a documented command line.

    Raises:
        AssertionError: The command refers to something that does not exist, or has no rule.
    """
    words = shlex.split(line.removeprefix("$ "), comments=True)
    while words and re.match(r"[A-Z][A-Z0-9_]*=", words[0]):
        _check_variable(words.pop(0))
    if not words:
        return
    rule = _RULES.get(words[0])
    assert rule is not None, f"no rule in {Path(__file__).name} for: {line}"
    rule(words[1:])


def _check_variable(assignment: str) -> None:
    variable = assignment.partition("=")[0]
    assert variable in _ENVIRONMENT, f"unknown environment variable: {variable}"


def _export(words: list[str]) -> None:
    for word in words:
        _check_variable(word)


def _make(words: list[str]) -> None:
    """Run bare `make`, and check that named targets exist.

    The targets take minutes. `.ci/run` covers setup, lint and test, and tests/e2e the demo.
    """
    if not words:
        help_text = _run("make")
        assert "make demo" in help_text
        assert "make test" in help_text
        return
    makefile = (ROOT / "Makefile").read_text()
    for word in words:
        if "=" not in word:
            assert re.search(rf"^{re.escape(word)}:", makefile, re.MULTILINE), word
            continue
        variable, _, value = word.partition("=")
        assert variable in {"ARGS", "PYTHON", "RECORDINGS", "SETUPS"}
        if variable == "ARGS" and "demo" in words:
            _zerostate(["demo", *shlex.split(value)])


def _zerostate(words: list[str]) -> None:
    """Check commands and options against `--help`; tests/e2e executes them."""
    if words[:1] == ["run"]:
        # The remaining arguments are the program's.
        words = ["run", *itertools.takewhile(lambda w: w.startswith("-"), words[1:])]
    commands = []
    for word in words:
        if not re.fullmatch("[a-z]+", word) or _help(*commands, word) is None:
            break
        commands.append(word)
    # Arguments after "--" are passed to the task's module.
    cli_words = words[: words.index("--")] if "--" in words else words
    options = {word.partition("=")[0] for word in cli_words if word.startswith("-")}
    help_text = _help(*commands)
    assert help_text is not None
    assert commands or options, f"not a command: zerostate {' '.join(words)}"
    assert options <= set(re.findall(r"--?[a-z][a-z0-9-]*", help_text)), (
        commands,
        options,
    )


@cache
def _help(*commands: str) -> str | None:
    wide = {"COLUMNS": "300", "NO_COLOR": "1", "TERM": "dumb"}
    result = CliRunner(env=wide).invoke(app, [*commands, "--help"])
    return result.stdout if result.exit_code == 0 else None


def _docker(words: list[str]) -> None:
    """Check that the files, services and containers exist, without running Docker."""
    match words:
        case ["build", "-f", file, *_]:
            assert (ROOT / file).is_file()
            return
        case ["run", *_, image]:
            assert f"-t {image} " in (ROOT / "deployments/README.md").read_text()
            return
        case ["exec", _, "zerostate", *command]:
            _zerostate(command)
            return
        case ["logs", container]:
            text = (ROOT / "deployments/docker-compose.yml").read_text()
            assert f"container_name: {container}\n" in text
            return
        case ["compose", *rest]:
            files = []
            while rest[0] == "-f":
                files.append(rest[1])
                rest = rest[2:]
        case _:
            raise AssertionError(f"no rule for docker {' '.join(words)}")
    assert rest[0] in {"up", "down", "ps", "logs", "stop"}, rest
    named = {word for word in rest[1:] if not word.startswith("-")}
    for file in files or ["docker-compose.yml"]:
        # Unlike `safe_load`, this accepts Compose's own tags.
        compose = yaml.load((ROOT / "deployments" / file).read_text(), yaml.BaseLoader)
        named -= set(compose["services"])
    assert not named, named


def _kubectl(words: list[str]) -> None:
    """Check the manifests and nested commands, without a cluster."""
    match words:
        case ["apply", "-k", directory]:
            assert (ROOT / directory / "kustomization.yaml").is_file()
        case ["-n", _, "exec", _, "--", "zerostate", *command]:
            _zerostate(command)
        case _:
            raise AssertionError(f"no rule for kubectl {' '.join(words)}")


def _cp(words: list[str]) -> None:
    """Check that the source file exists, without copying it."""
    assert (ROOT / words[0]).is_file()


def _systemctl(words: list[str]) -> None:
    """Check that the unit file exists."""
    unit = re.sub("@.*", "@", words[-1])
    assert (ROOT / "deployments" / f"{unit}.service").is_file()


def _curl(words: list[str]) -> None:
    """Check that URLs use a default port; tests/integration sends the requests."""
    config = StackConfig(data_dir=ROOT)
    default_ports = {config.otlp_http_port, config.ui_port, 13133}
    # The guide's two peers; tests/e2e/test_guide_peers.py runs them.
    default_ports |= {8470, 8471}
    urls = [word for word in words if word.startswith("http")]
    assert urls, words
    for url in urls:
        match = re.match(r"http://127\.0\.0\.1:(\d+)/", url)
        assert match, url
        assert int(match[1]) in default_ports, url


def _cd(words: list[str]) -> None:
    assert (ROOT / words[0]).is_dir(), words


def _uv(words: list[str]) -> None:
    assert words[:1] == ["tool"], words
    _pip(words[1:])


def _pip(words: list[str]) -> None:
    """Check that the extras exist; `make setup` covers the installation."""
    assert words[0] == "install"
    if words[1].startswith("opentelemetry-instrumentation-"):
        # A recipe must name the same packages as the hints of `zerostate run`.
        suffixes = {word.split("-", 2)[-1] for word in words[1:]}
        assert suffixes <= set(SEPARATE.values()), words
        return
    assert words[1].startswith("."), (
        "the project is not on a package index; install from the checkout"
    )
    extras = re.fullmatch(r"\.(?:\[([\w,]+)\])?", words[1])
    assert extras, words
    declared = (ROOT / "pyproject.toml").read_text()
    for extra in (extras[1] or "").split(","):
        assert not extra or f"\n{extra} = [" in declared, extra


def _python(words: list[str]) -> None:
    """Check that the module or script exists, unless it is the reader's own script."""
    match words:
        case ["-m", module, *_]:
            assert find_spec(module), module
        case [script, *_]:
            assert re.fullmatch(r"\w+\.py", script) or (ROOT / script).is_file()


def _instrumented(words: list[str]) -> None:
    """Check the wrapped command; tests/integration/telemetry executes this form."""
    assert (_BIN / "opentelemetry-instrument").exists()
    assert words[0] == "python", words
    _python(words[1:])


def _source(words: list[str]) -> None:
    assert words == [".venv/bin/activate"], words


def _openssl(words: list[str]) -> None:
    """Run the command in a temporary directory."""
    with tempfile.TemporaryDirectory() as directory:
        subprocess.run(
            ["openssl", *words],
            cwd=directory,
            capture_output=True,
            check=True,
            timeout=30,
        )


def _ci_script(words: list[str]) -> None:
    assert not words


def _run(*command: str) -> str:
    result = subprocess.run(
        command, cwd=ROOT, capture_output=True, text=True, check=True, timeout=30
    )
    return result.stdout


_RULES = {
    "make": _make,
    "zerostate": _zerostate,
    ".venv/bin/zerostate": _zerostate,
    "/opt/zerostate/bin/zerostate": _zerostate,
    "cp": _cp,
    "docker": _docker,
    "kubectl": _kubectl,
    "systemctl": _systemctl,
    "curl": _curl,
    "cd": _cd,
    "pip": _pip,
    "/opt/zerostate/bin/pip": _pip,
    "export": _export,
    "source": _source,
    "uv": _uv,
    "python": _python,
    "python3": _python,
    ".venv/bin/python": _python,
    "opentelemetry-instrument": _instrumented,
    "openssl": _openssl,
    ".ci/run": _ci_script,
}
