"""examples/programs produce the same output in every language, within the default limits."""

import pytest

from kit.processes.requirements import cannot_run
from kit.programs import CASES, load_tool, uncompressed
from zerostate.execution.manifest import Limits

tool = load_tool("build_programs")
DEFAULTS = Limits().model_dump()


# CI builds only one: Go modules take seconds to compile, and Rust is not installed.
BUILT_LOCALLY = [
    ("words", ".go"),
    *(
        pytest.param(name, ending, marks=pytest.mark.slow)
        for name in CASES
        for ending in (".go", ".rs")
        if (name, ending) != ("words", ".go")
    ),
]


def build(name, ending, target):
    """Build a program with the documented command; skip if the toolchain is missing."""
    if reason := tool.missing(ending):
        cannot_run({".go": "go", ".rs": "rust"}.get(ending, "zig"), reason)
    tool.build(tool.PROGRAMS / f"{name}{ending}", target)


async def run(bench, name, *modules):
    """Run each module twice, check that the runs match, and return the outputs."""
    stdin, args, _ = CASES[name]()
    outputs = {}
    # Other tests keep the machine busy, and Go's modules take seconds to compile.
    async with bench.open(compile_timeout_s=100) as runner:
        for path in modules:
            order = bench.order(path.read_bytes(), stdin=stdin, args=args, **DEFAULTS)
            first, again = [await runner.execute(order) for _ in range(2)]
            assert first.output == again.output
            assert first.usage.fuel_used == again.usage.fuel_used
            outputs[path.name] = first.output
    return outputs


def check(name, output):
    stdin, _, expected = CASES[name]()
    if name == "compress":
        assert len(output) < len(stdin) / 2
        output = uncompressed(output)
    assert output == expected


@pytest.mark.parametrize("name", CASES)
async def test_program_output_matches_across_languages(bench, name):
    modules = [
        tool.MODULES / f"{name}{ending}.wasm" for ending in (".c", ".rs", ".zig")
    ]

    c, rust, zig = (await run(bench, name, *modules)).values()

    check(name, c)
    assert c == rust == zig


@pytest.mark.timeout(300)
@pytest.mark.parametrize(("name", "ending"), BUILT_LOCALLY)
async def test_locally_built_program_has_expected_output(bench, name, ending, tmp_path):
    build(name, ending, tmp_path / "built.wasm")

    (output,) = (await run(bench, name, tmp_path / "built.wasm")).values()

    check(name, output)


@pytest.mark.slow
@pytest.mark.timeout(600)
@pytest.mark.parametrize("ending", [".c", ".zig"])
def test_committed_modules_match_their_sources(ending, tmp_path):
    for name in CASES:
        build(name, ending, tmp_path / "built.wasm")

        built = (tmp_path / "built.wasm").read_bytes()
        assert built == (tool.MODULES / f"{name}{ending}.wasm").read_bytes()
