"""Parsing and defaults of the retention options."""

from pathlib import Path

import pytest

from zerostate.errors import ConfigError
from zerostate.stack.bounds import StoreBounds
from zerostate.stack.config.retention import store_bounds

DAY_S = 86_400


@pytest.mark.parametrize(
    ("text", "keep_s"),
    [
        ("7d", 7 * DAY_S),
        (" 12 Hours ", DAY_S / 2),
        ("1.5d", 1.5 * DAY_S),
        ("2w", 14 * DAY_S),
        ("90s", 90),
        ("5m", 300),
        ("1,5d", 1.5 * DAY_S),
        ("1d 12h", 1.5 * DAY_S),
        ("6M", 180 * DAY_S),
        ("1y6M", 545 * DAY_S),
        ("1M 15d", 45 * DAY_S),
        ("1H30m", 5400),
        ("1 year", 365 * DAY_S),
    ],
)
def test_keep_accepts_common_duration_formats(tmp_path, text, keep_s):
    assert store_bounds(tmp_path, keep=text).keep_s == keep_s


@pytest.mark.parametrize(
    ("text", "size"),
    [
        ("20GB", 20 * 10**9),
        ("500mb", 500 * 10**6),
        ("1.5 GiB", 3 * 2**29),
        ("1,000,000", 10**6),
        ("1,5GB", 1_500_000_000),
        ("1\u00a0500 MB", 1_500_000_000),
        ("2g", 2 * 10**9),
    ],
)
def test_max_disk_accepts_common_size_formats(tmp_path, text, size):
    assert store_bounds(tmp_path, max_disk=text).max_bytes == size


def test_log_disk_limit_defaults_to_max_disk(tmp_path):
    assert store_bounds(tmp_path, max_disk="3GB").of_logs().max_bytes == 3 * 10**9
    bounds = store_bounds(tmp_path, max_disk="3GB", max_log_disk="1MB")
    assert bounds.max_bytes == 3 * 10**9
    assert bounds.of_logs().max_bytes == 10**6
    assert bounds.of_logs().problems() == ()


def test_max_spans_accepts_suffix(tmp_path):
    assert store_bounds(tmp_path, max_spans="5M").max_spans == 5_000_000


def test_small_limits_reduce_segment_size(tmp_path):
    bounds = store_bounds(tmp_path, max_spans="100", max_disk="1MB")

    assert (bounds.generation_spans, bounds.generation_bytes) == (50, 500_000)
    assert bounds.problems() == ()


def test_defaults_apply_when_data_directory_is_missing(tmp_path):
    bounds = store_bounds(tmp_path / "not" / "there")

    assert bounds.keep_s == StoreBounds().keep_s
    assert 0 < bounds.max_bytes <= StoreBounds().max_bytes


def test_all_invalid_options_are_reported(tmp_path):
    with pytest.raises(ConfigError) as caught:
        store_bounds(tmp_path, keep="7 moons", max_disk="lots", max_spans="0")

    message = str(caught.value)
    assert "--keep: '7 moons' is not a duration" in message
    assert "--max-disk: 'lots' is not a number" in message
    assert "--max-spans: must be at least 1 span, is 0" in message


def test_small_size_without_unit_is_rejected(tmp_path):
    with pytest.raises(
        ConfigError, match="at least 1,000,000 bytes, is 50; write 20GB or"
    ):
        store_bounds(tmp_path, max_disk="50")


def test_default_applies_when_disk_reports_no_size():
    assert store_bounds(Path("/proc/self")).max_bytes == StoreBounds().max_bytes


@pytest.mark.parametrize(
    "option", [{"max_disk": "1.500GB"}, {"keep": "1,000d"}, {"max_spans": "5.000"}]
)
def test_ambiguous_separator_is_rejected(tmp_path, option):
    with pytest.raises(ConfigError, match="is ambiguous"):
        store_bounds(tmp_path, **option)


@pytest.mark.parametrize("text", ["1H30M", "1h30M", "1d 30M", "30M15S", "1M30M"])
def test_capital_m_that_may_mean_minutes_is_rejected(tmp_path, text):
    with pytest.raises(ConfigError, match="months or minutes"):
        store_bounds(tmp_path, keep=text)


def test_minimum_keep_is_reported_with_its_unit(tmp_path):
    with pytest.raises(ConfigError, match="at least 1 second, is 0"):
        store_bounds(tmp_path, keep="0")


def test_comma_in_a_count_without_unit_separates_thousands(tmp_path):
    assert store_bounds(tmp_path, max_spans="1,000").max_spans == 1000
