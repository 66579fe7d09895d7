"""The SQL for the distinct combinations of computed columns.

Regular expressions take most of the time of a scan, although the texts that they test repeat.
So the stored texts are deduplicated first, and each combination is tested once.
"""

from collections.abc import Mapping
from typing import Final

from sqlglot import exp, select

from zerostate.stack.store.queries.backend import SPANS

_REPEATED_TEXTS: Final = frozenset(("operation", "scope", "status_message"))
_STRING_SUFFIX: Final = ":s"


def grouped_first(
    computed: Mapping[str, exp.Expr],
) -> tuple[exp.Select, dict[str, exp.Expr]]:
    """Return the statement, and the columns that it needs to have computed for each span."""
    deferred = {name: each for name, each in computed.items() if _tests_texts(each)}
    per_span = {name: each for name, each in computed.items() if name not in deferred}
    texts = sorted(set[str]().union(*map(_stored_columns, deferred.values())))
    keys = (exp.column(name, quoted=True) for name in (*per_span, *texts))
    groups = select(*keys).distinct(copy=False).from_(SPANS, copy=False)
    results = (
        *map(exp.column, per_span),
        *(exp.alias_(each, name) for name, each in deferred.items()),
    )
    statement = select(*results).distinct(copy=False)
    return statement.from_(groups.subquery(copy=False), copy=False), per_span


def _tests_texts(column: exp.Expr) -> bool:
    calls = (each.name for each in column.find_all(exp.Anonymous))
    return "regexp_full_match" in calls and all(
        name in _REPEATED_TEXTS or name.endswith(_STRING_SUFFIX)
        for name in _stored_columns(column)
    )


def _stored_columns(column: exp.Expr) -> set[str]:
    return {each.name for each in column.find_all(exp.Column)}
