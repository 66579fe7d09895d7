"""The text that `make accuracy` prints."""

import statistics
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
from enum import StrEnum

from benchmarks.accuracy.matching import Match, Report, Score
from benchmarks.accuracy.rule_counts import Decisions, count_subjects

_HEADER = (
    *("recording", "mode", "faults", "time", "place", "reason", "count"),
    *("false reasons", "extra", "notifications/fault", "false", "other", "delay"),
)
_NOT_APPLICABLE = "-"


class Mode(StrEnum):
    IMPORTED = "imported"
    LIVE = "live"
    BASELINE = "baseline"


@dataclass(frozen=True)
class Result:
    recording: str
    mode: Mode
    score: Score
    decisions: Decisions | None = None


def score_table(results: Sequence[Result]) -> str:
    """Return a row for each result, and the total of each mode."""
    rows = [_row(each.recording, each.mode, [each.score]) for each in results]
    for mode in Mode:
        scores = [each.score for each in results if each.mode is mode]
        if scores:
            rows.append(_row("total", mode, scores))
    return format_table([_HEADER, *rows], text_columns=2)


def rule_table(results: Sequence[Result], rules: Iterable[str]) -> str:
    """Return the counts of each rule over all results, and the rules that never decide."""
    runs = [result.decisions for result in results if result.decisions]
    consulted, decided = count_subjects(runs)
    names = sorted({*rules, *consulted})
    rows = [(name, consulted[name], decided[name]) for name in names]
    table = format_table([("rule", "consulted", "decided"), *rows], text_columns=1)
    unused = ", ".join(name for name in names if not decided[name])
    return f"{table}\n\nRules that never decide: {unused or 'none'}"


def format_table(rows: Sequence[Sequence[object]], *, text_columns: int) -> str:
    """Align the first `text_columns` to the left, and the others to the right."""
    columns = []
    for index, values in enumerate(zip(*rows, strict=True)):
        cells = [str(value) for value in values]
        width = max(map(len, cells))
        align = str.ljust if index < text_columns else str.rjust
        columns.append([align(cell, width) for cell in cells])
    return "\n".join("  ".join(row) for row in zip(*columns, strict=True))


def detail_lines(result: Result) -> Iterator[str]:
    """Yield the verdict on each fault, and every report and notification that counts."""
    yield f"{result.recording}, {result.mode}"
    for match in result.score.matches:
        fault = match.fault
        verdict = _verdict(match, result.mode)
        yield f"  {verdict:<12} {fault.start_s:.0f}  {fault.description}"
        if match.report:
            yield _report_line("", match.report)
            if match.is_count_comparable and result.mode is not Mode.BASELINE:
                title = "  count" if match.has_count else "  bad count"
                remark = ", not marked as estimated" if match.lacks_mark else ""
                yield (
                    f"  {title:<12} the client saw {fault.failed_requests} failures,"
                    f" and the incident has {match.report.failed_requests}{remark}"
                )
        for reason in match.false_reasons:
            yield f"    false reason: {reason}"
        for notification in match.notifications:
            if notification.report != match.report:
                yield _report_line("  also sent", notification.report)
    for report in result.score.extra_reports:
        yield _report_line("extra", report)
    for notification in result.score.false_notifications:
        yield _report_line("false", notification.report)
    for notification in result.score.other_notifications:
        yield _report_line("other", notification.report)


def _row(name: str, mode: Mode, scores: Sequence[Score]) -> list[object]:
    matches = [match for score in scores for match in score.matches]
    reasons = [match.has_reason for match in matches if match.fault.reason]
    counts = [len(match.notifications) for match in matches if match.notifications]
    delays_s = [match.delay_s for match in matches if match.delay_s is not None]
    false_count = sum(len(score.false_notifications) for score in scores)
    other_count = sum(len(score.other_notifications) for score in scores)
    misled = [
        bool(each.false_reasons) for each in matches if each.are_reasons_comparable
    ]
    diagnosis = [
        sum(match.has_place for match in matches),
        _fraction(reasons),
        _fraction([match.has_count for match in matches if match.is_count_comparable]),
        sum(misled) if misled else _NOT_APPLICABLE,
    ]
    return [
        name,
        mode,
        len(matches),
        sum(match.report is not None for match in matches),
        *([_NOT_APPLICABLE] * len(diagnosis) if mode is Mode.BASELINE else diagnosis),
        sum(len(score.extra_reports) for score in scores),
        f"{statistics.mean(counts):.2f}" if counts else _NOT_APPLICABLE,
        false_count if mode is Mode.LIVE else _NOT_APPLICABLE,
        other_count if mode is Mode.LIVE else _NOT_APPLICABLE,
        f"{statistics.median(delays_s):.0f} s" if delays_s else _NOT_APPLICABLE,
    ]


def _fraction(verdicts: Sequence[bool]) -> str:
    return f"{sum(verdicts)}/{len(verdicts)}" if verdicts else _NOT_APPLICABLE


def _verdict(match: Match, mode: Mode) -> str:
    if match.report is None:
        return "missed"
    if mode is Mode.BASELINE:
        return "detected"
    if not match.has_place:
        return "wrong place"
    return "no reason" if match.fault.reason and not match.has_reason else "right"


def _report_line(title: str, report: Report) -> str:
    return f"  {title:<12} {report.start_s:.0f}  [{report.cause}] {report.summary}"
