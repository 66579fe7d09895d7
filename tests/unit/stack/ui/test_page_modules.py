import shutil
import subprocess
from importlib import resources
from pathlib import Path

from interop.npm_packages import install_locked
from interop.prettier import PACKAGES, run_prettier
from kit.processes.requirements import require

STATIC = Path(str(resources.files("zerostate.stack.ui"))) / "static"


def test_javascript_unit_tests_pass(tmp_path: Path) -> None:
    node = require("node")
    # Node needs a package.json to treat the files as ES modules. Use a copy, so that it
    # is not among the served files.
    shutil.copytree(STATIC, tmp_path / "static")
    (tmp_path / "package.json").write_text('{"type": "module"}')
    tests = sorted(Path(__file__).parent.glob("*.test.js"))
    for file in (*tests, Path(__file__).with_name("shared_rules.json")):
        shutil.copy(file, tmp_path)
    # Run all files in one process; `node --test` would start one per file.
    entry = tmp_path / "every.js"
    entry.write_text("".join(f'import "./{test.name}";\n' for test in tests))
    run = subprocess.run(
        [node, "--test-reporter=tap", entry],
        capture_output=True,
        text=True,
        check=False,
    )
    assert run.returncode == 0, run.stdout + run.stderr
    assert "# fail 0" in run.stdout
    assert "# pass 0" not in run.stdout


def test_javascript_modules_pass_type_check() -> None:
    install_locked(PACKAGES)
    options = "--noEmit --allowJs --checkJs --strict --target esnext --module esnext"
    options += " --moduleResolution bundler --lib esnext,dom,dom.iterable"
    tsc = PACKAGES / "node_modules/typescript/bin/tsc"
    files = [STATIC / "app.js", STATIC / "theme.js"]
    run = subprocess.run(
        [require("node"), tsc, *options.split(), *files],
        capture_output=True,
        text=True,
        timeout=300,
        check=False,
    )
    assert run.returncode == 0, run.stdout + run.stderr


def test_javascript_is_formatted() -> None:
    assert run_prettier("--check") == 0, "run `make fmt`"


def test_no_module_uses_html_injection_sinks() -> None:
    sinks = ("innerHTML", "outerHTML", "insertAdjacentHTML", "document.write", "eval(")
    modules = sorted(
        path for path in STATIC.rglob("*.js") if "vendor" not in path.parts
    )
    assert modules
    for module in modules:
        text = module.read_text()
        assert text.startswith("// @ts-check"), module.name
        assert not [sink for sink in sinks if sink in text], module.name
