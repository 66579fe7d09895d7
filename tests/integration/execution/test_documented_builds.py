"""The programs in the manual build and run as documented."""

import subprocess

import pytest

from architecture.markdown import blocks
from kit.processes.requirements import cannot_run, require
from kit.programs import ROOT, load_tool

tool = load_tool("build_programs")
SNIPPETS = {
    block.language: block.text
    for block in blocks(ROOT / "docs" / "network" / "writing-tasks.md")
}
ASSEMBLYSCRIPT = "assemblyscript@0.28.20"

CPP = """
#include <iostream>
#include <map>
#include <string>

int main() {
    std::map<std::string, size_t> lengths;
    for (std::string line; std::getline(std::cin, line);) lengths[line] = line.size();
    for (auto &[line, length] : lengths) std::cout << length << ' ' << line << std::endl;
}
"""


async def output_of(bench, module, **order):
    async with bench.open(compile_timeout_s=100) as runner:
        return (await runner.execute(bench.order(module, **order))).output


def build_with_npm(source, directory):
    (directory / "reverse.ts").write_text(source)
    (directory / "package.json").write_text("{}")
    for command in (
        ["npm", "install", "--silent", ASSEMBLYSCRIPT],
        ["npx", "asc", "reverse.ts", "-O", "--use", "abort=", "-o", "reverse.wasm"],
    ):
        subprocess.run(command, cwd=directory, check=True, timeout=250)
    return (directory / "reverse.wasm").read_bytes()


async def test_documented_javascript_program_reads_input(bench):
    program = SNIPPETS["js"].encode()

    assert await output_of(bench, "javascript", stdin=program) == b"2\n"


@pytest.mark.slow
@pytest.mark.timeout(300)
async def test_documented_assemblyscript_function_runs(bench, tmp_path):
    require("node")

    module = build_with_npm(SNIPPETS["ts"], tmp_path)

    output = await output_of(bench, module, stdin=b"abc", entry_point="reverse")
    assert output == b"cba"


@pytest.mark.slow
@pytest.mark.timeout(600)
async def test_cpp_program_runs(bench, tmp_path):
    if reason := tool.missing(".cpp"):
        cannot_run("zig", reason)
    (tmp_path / "lines.cpp").write_text(CPP)
    tool.build(tmp_path / "lines.cpp", tmp_path / "lines.wasm")

    module = (tmp_path / "lines.wasm").read_bytes()

    assert await output_of(bench, module, stdin=b"bb\na\n") == b"1 a\n2 bb\n"
