"""Tests of a callee that is slow for several services."""

from kit.stack.incidents import causes
from kit.stack.reasons import call
from kit.stack.recording import MYSQL, Recording


def test_shared_database_is_blamed_although_its_main_caller_is_slower_too():
    spans = Recording()
    for at in range(500):
        factor = 100 if 300 <= at < 400 else 1
        top = spans.add("web GET", at, 0.1 * factor)
        call(spans, top, "web SELECT", 0.07 * factor, facts=MYSQL)
        if at % 2 == 0:
            spans.query("shop GET", at, 0.005 * factor)

    assert [causes(each)[0] for each in spans.incidents(500)] == ["mysql"]
