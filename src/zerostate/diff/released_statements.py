"""Statements as reports showed them up to release 0.5.0, from which users copied patterns.

They include line comments and some kinds of strings, so they are matched but never shown.
"""

import re
from collections import defaultdict
from collections.abc import Collection, Iterable
from typing import Final

from zerostate.trace_analysis.reading.calls import call_of
from zerostate.trace_analysis.reading.statements.statement import MAX_TEXT_CHARS
from zerostate.trace_analysis.reading.tables import conventions as keys
from zerostate.trace_analysis.reading.tables.conventions import first_text
from zerostate.trace_analysis.runs.executions import Operation, Run
from zerostate.trace_analysis.runs.subjects import stable_text

_OTHER_SYSTEMS: Final = {*keys.DOCUMENT_SYSTEMS, *keys.KEY_VALUE_SYSTEMS}
_COMMENT: Final = re.compile(r"/\*[^*]*\*/")
_LITERAL: Final = re.compile(r"'(?:[^']|'')*'|%\(\w+\)s|%s|\$\d+|\b\d[\w.-]*")


def released_statements(
    runs: Iterable[Run], operations: Collection[Operation]
) -> dict[tuple[Operation, str], set[str]]:
    """Return the former texts of SQL statements, by operation and present text."""
    texts = defaultdict(set)
    for run in runs:
        for execution in run.executions:
            if execution.operation not in operations:
                continue
            for each in run.traces[execution.trace]:
                span = each.span
                text = first_text(span.attributes, *keys.STATEMENT)
                system = first_text(span.attributes, *keys.DB_SYSTEM).lower()
                if not text or system in _OTHER_SYSTEMS:
                    continue
                if call := call_of(span.name, span.attributes, is_client=True):
                    key = execution.operation, stable_text(call.template)
                    texts[key].add(_released_text(text))
    return texts


def _released_text(statement: str) -> str:
    words = _COMMENT.sub(" ", statement[:MAX_TEXT_CHARS]).split()
    return stable_text(_LITERAL.sub("?", " ".join(words)))
