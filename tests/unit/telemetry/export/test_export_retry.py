import math
from datetime import UTC, datetime

import pytest
from hypothesis import given
from hypothesis import strategies as st

from zerostate.errors import ConfigError
from zerostate.telemetry.export.durations import MAX_WAIT_S
from zerostate.telemetry.export.retry import (
    MAX_RETRY_AFTER_S,
    RetryConfig,
    parse_retry_after,
    random_ratio,
)

NOW = datetime(2026, 11, 22, 10, 0, 0, tzinfo=UTC)


@pytest.mark.parametrize(
    ("text", "wait_s"),
    [
        ("0", 0),
        (" 7 ", 7),
        ("99999999999999999999", MAX_RETRY_AFTER_S),
        ("Sun, 22 Nov 2026 10:00:30 GMT", 30),
        ("Sun, 22 Nov 2026 09:00:00 GMT", 0),
        ("Sun, 22 Nov 2099 09:00:00 GMT", MAX_RETRY_AFTER_S),
        ("Sunday, 22-Nov-26 10:00:30 GMT", 30),
        ("Sun Nov 22 10:00:30 2026", 30),
        ("", None),
        ("-1", None),
        ("1.5", None),
        ("soon", None),
        ("٣", None),
        ("Sun, 42 Nov 2026 10:00:30 GMT", None),
        ("Sun, 22 Foo 2026 10:00:30 GMT", None),
        ("Sun, 22 Nov 2026 24:00:00 GMT", None),
        ("Sun, 22 Nov 99999999999999999999 10:00:30 GMT", None),
        ("2026-11-22T10:00:30Z", None),
    ],
)
def test_retry_after_accepts_seconds_or_date(text: str, wait_s: float | None) -> None:
    assert parse_retry_after(text, NOW) == wait_s


@given(st.text(max_size=40))
def test_retry_after_is_bounded_or_ignored(text: str) -> None:
    wait_s = parse_retry_after(text, NOW)

    assert wait_s is None or 0 <= wait_s <= MAX_RETRY_AFTER_S


def test_backoff_doubles_up_to_maximum() -> None:
    retry = RetryConfig(initial_s=1, max_s=30)

    waits = [retry.wait_s(failures, 1) for failures in range(1, 8)]

    assert waits == [1, 2, 4, 8, 16, 30, 30]


@given(st.integers(0, 10**9), st.floats(0, 1))
def test_jitter_scales_backoff_between_half_and_full(
    failures: int, ratio: float
) -> None:
    retry = RetryConfig(initial_s=2, max_s=30)
    longest = retry.wait_s(failures, 1)

    assert longest / 2 <= retry.wait_s(failures, ratio) <= longest <= 30


def test_random_ratio_is_between_0_and_1() -> None:
    assert all(0 <= random_ratio() <= 1 for _ in range(100))


def test_retry_config_reports_all_problems() -> None:
    with pytest.raises(ConfigError) as caught:
        RetryConfig(initial_s=0, max_s=-1, max_elapsed_s=-1)

    assert len(caught.value.problems) == 3


@pytest.mark.parametrize("nonsense", [math.nan, -1, "5", -math.inf])
@pytest.mark.parametrize("setting", ["initial_s", "max_s", "max_elapsed_s"])
def test_invalid_duration_is_rejected(setting: str, nonsense: object) -> None:
    with pytest.raises(ConfigError, match=f"^retry.{setting}: "):
        RetryConfig(**{setting: nonsense})


@pytest.mark.parametrize("setting", ["initial_s", "max_s"])
def test_backoff_of_none_is_rejected(setting: str) -> None:
    with pytest.raises(ConfigError, match=f"^retry.{setting}: "):
        RetryConfig(**{setting: None})


@pytest.mark.parametrize("endless", [math.inf, 1e300, 10**400])
def test_infinite_backoff_is_clamped(endless) -> None:
    policy = RetryConfig(initial_s=endless, max_s=endless, max_elapsed_s=endless)

    assert policy.wait_s(1, 1.0) == policy.wait_s(100, 1.0) == MAX_WAIT_S
