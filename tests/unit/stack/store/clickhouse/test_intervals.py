from zerostate.stack.store.clickhouse.table import joined


def test_intervals_that_touch_are_one():
    assert joined([(5, 6), (1, 2), (3, 3), (6, 9)], most=9) == [(1, 3), (5, 9)]


def test_too_many_intervals_are_joined_where_least_lies_between():
    apart = [(0, 1), (10, 11), (13, 14), (40, 41)]

    assert joined(apart, most=3) == [(0, 1), (10, 14), (40, 41)]
    assert joined(apart, most=1) == [(0, 41)]
