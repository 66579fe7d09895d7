"""Tests of a database that several services or a cache depend on."""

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


def test_database_that_is_down_is_blamed_for_the_misses_of_its_cache():
    spans = Recording()
    for at in range(500):
        error = "refused" if 300 <= at < 400 else None
        top = spans.add("web GET", at, 0.02, error=error)
        call(spans, top, "web GET", 0.001, facts={"db.system": "redis"})
        if error or at % 5 == 0:
            call(spans, top, "web SELECT", delay_s=0.003, facts=MYSQL, error=error)

    assert [causes(each)[0] for each in spans.incidents(500)] == ["mysql"]
