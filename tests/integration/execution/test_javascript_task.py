"""QuickJS as a large real-world task that runs its input as JavaScript."""

import json

import pytest

from zerostate.errors import ExitCodeError, OutOfFuelError, TrapError

PROGRAM = b"""
const fib = n => (n < 2 ? n : fib(n - 1) + fib(n - 2));
const words = "the quick brown fox jumps over the lazy dog the end".split(" ");
const counts = new Map();
for (const word of words) counts.set(word, (counts.get(word) ?? 0) + 1);
print(JSON.stringify({ fib: fib(15), the: counts.get("the"), args: scriptArgs }));
print((0.1 + 0.2).toFixed(20), Math.random(), Date.now(), 2n ** 70n, "\\u00e4");
Promise.resolve("later").then(print);
"""


async def run(bench, runner, program, **settings):
    order = bench.order("javascript", stdin=program, **({"fuel": 10**9} | settings))
    return await runner.execute(order)


async def test_javascript_program_runs(bench, runner):
    done = await run(bench, runner, PROGRAM, args=("a", "b"))

    first, second, last = done.output.decode().splitlines()
    assert first == '{"fib":610,"the":3,"args":["a","b"]}'
    assert second.startswith("0.30000000000000004441 0.")
    assert second.endswith(" 946684800000 1180591620717411303424 \u00e4")
    assert last == "later"


@pytest.mark.parametrize(
    ("ending", "data"),
    [
        (b"", ""),
        (b"\n__END__", ""),
        (b"\n__END__\n\n\xc3\xa4\0\n__END__\n", "\n\u00e4\0\n__END__\n"),
        (b"\r\n__END__\r\n[1]", "[1]"),
        (b"\n// __END__\n`\n__END__ of text`", ""),
    ],
)
async def test_text_after_end_marker_is_script_input(bench, runner, ending, data):
    program = b"print(JSON.stringify([scriptInput]));" + ending

    done = await run(bench, runner, program)

    assert json.loads(done.output) == [data]


async def test_output_and_fuel_are_reproducible(bench, runner):
    first = await run(bench, runner, PROGRAM)
    second = await run(bench, runner, PROGRAM)

    assert first.output == second.output
    assert first.usage.fuel_used == second.usage.fuel_used > 1_000_000


async def test_uncaught_exception_exits_with_code_1(bench, runner):
    with pytest.raises(ExitCodeError, match="exit code 1"):
        await run(bench, runner, b"nonsense(")


async def test_infinite_loop_runs_out_of_fuel(bench, runner):
    with pytest.raises(OutOfFuelError):
        await run(bench, runner, b"for (;;);", fuel=10**7)


async def test_infinite_recursion_traps(bench, runner):
    with pytest.raises(TrapError):
        await run(bench, runner, b"const f = () => f() + 1; f();")
