"""The cache of compiled patterns."""

from zerostate.stack.patterns import compile_pattern


def test_large_patterns_are_evicted_by_size():
    first = compile_pattern(r"\pL{40}")
    assert compile_pattern(r"\pL{40}") is first

    for number in range(8):
        compile_pattern(rf"\pL{{40}}{number}")

    assert compile_pattern(r"\pL{40}") is not first
