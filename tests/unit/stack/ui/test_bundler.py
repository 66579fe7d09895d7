import re
import subprocess
from graphlib import TopologicalSorter
from importlib import resources
from pathlib import Path

from kit.processes.requirements import require
from zerostate.stack.ui.bundler import bundle, static_dependencies

STATIC = Path(str(resources.files("zerostate.stack.ui"))) / "static"

MODULES = {
    "first.mjs": """
import plot from "./library/plot.mjs";
import { Graph, util as tools } from "./library/graph.mjs";
import {
  SIZE,
  Shape,
  double as twice,
  each,
  later,
} from "./base/parts.mjs";
const TEXT = `
import { nothing } from a text
export NAME=value`;
async function show() {
  const { late } = await import("./late.mjs");
  const found = [plot(), Graph, tools, twice(SIZE), new Shape().name, ...each()];
  console.log(...found, await later(), late(), TEXT.length);
}
show();
""",
    "late.mjs": """
import { SIZE } from "./base/parts.mjs";
export const late = () => SIZE + 1;
""",
    "base/parts.mjs": """
import plot from "../library/plot.mjs";
export const SIZE = 21;
/** @returns {import("../late.mjs").Late} */
export function double(number) { return number * 2; }
export function* each() { yield SIZE; }
export async function later() { return plot(); }
export class Shape { name = "shape"; }
""",
    "library/plot.mjs": """
/*
export function unused() {}
*/
const $o = () => "plot";
export { $o as default };
""",
    "library/graph.mjs": "var C=1,$u=2;export{C as Graph,$u as util};",
}


def output(*command: str | Path) -> str:
    command = (require("node"), *command)
    return subprocess.run(command, capture_output=True, text=True, check=True).stdout


def test_bundle_behaves_like_native_modules(tmp_path: Path) -> None:
    for name, text in MODULES.items():
        path = tmp_path / name
        path.parent.mkdir(exist_ok=True)
        path.write_text(text)
    bundle_path = tmp_path / "together.mjs"
    bundle_path.write_text(bundle(MODULES, "first.mjs"))
    assert output(bundle_path) == output(tmp_path / "first.mjs") != ""


def test_dependencies_include_only_static_imports() -> None:
    needed = {"late.mjs", "base/parts.mjs", "library/plot.mjs"}
    assert static_dependencies(MODULES, "late.mjs").keys() == needed
    assert static_dependencies(MODULES, "first.mjs").keys() == MODULES.keys() - {
        "late.mjs"
    }


def test_ui_modules_bundle_without_errors_or_cycles(tmp_path: Path) -> None:
    modules = {
        path.relative_to(STATIC).as_posix(): path.read_text()
        for path in STATIC.rglob("*.js")
    }
    script = bundle(modules, "app.js")
    path = tmp_path / "page.mjs"
    path.write_text(script)
    # An import or export that was not rewritten is a syntax error in the bundle.
    output("--check", path)
    parts = re.split(r'^"(.+)"\(\) \{$', script, flags=re.MULTILINE)
    needs = {
        name: re.findall(r'^const .* = \$need\("(.+)"\);$', body, re.MULTILINE)
        for name, body in zip(parts[1::2], parts[2::2], strict=True)
    }
    assert needs.keys() == modules.keys()
    assert needs["app.js"]
    # Raises on circular imports.
    assert set(TopologicalSorter(needs).static_order()) == needs.keys()
