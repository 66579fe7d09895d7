"""The hash by which an edited test is recognised."""

import pytest

from zerostate.telemetry.profiling.code_hash import code_hash


def hash_of(body, lines_above=0):
    names = {}
    exec("\n" * lines_above + f"def test(client): {body}", names)  # our own text
    return code_hash(names["test"])


@pytest.mark.parametrize(
    ("edited", "is_equal"),
    [
        ("client.get('/a', 7)", True),
        ("client.get('/b', 1)", False),
        ("client.post('/a', 1)", False),
        ("client.get('/a', 1, follow=True)", False),
    ],
)
def test_hash_ignores_only_numbers_and_positions(edited, is_equal):
    assert (hash_of("client.get('/a', 1)") == hash_of(edited, 5)) is is_equal


def test_test_without_a_function_has_no_hash():
    assert code_hash(None) == ""
