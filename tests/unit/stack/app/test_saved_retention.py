"""Retention options that are saved in the data directory."""

import json
import zlib

import pytest

from kit.stack.stores import with_store, write
from zerostate.cli.main import main
from zerostate.errors import ConfigError
from zerostate.stack.app.saved_retention import save_retention, with_saved_retention
from zerostate.stack.bounds import StoreBounds
from zerostate.stack.config.settings import StackConfig, explicit_retention
from zerostate.stack.config.store_address import StoreAddress
from zerostate.testing import FakeClock

DAY_S = 86_400
CLICKHOUSE = StoreAddress.parse("clickhouse://127.0.0.1/traces")


def start(path, store=None, **options):
    retention = explicit_retention(**options)
    config = StackConfig(data_dir=path, store=store, retention=retention)
    config = with_saved_retention(config)
    save_retention(config)
    return config.bounds


def test_options_persist_until_overridden_or_reset(tmp_path):
    first = start(tmp_path, keep="30d", max_disk="50GB", max_spans="5M")

    assert start(tmp_path, keep="") == first
    start(tmp_path, keep="2d", max_spans="default")
    bounds = start(tmp_path)
    assert (bounds.keep_s, bounds.max_bytes) == (2 * DAY_S, 50 * 10**9)
    assert bounds.max_spans == StoreBounds().max_spans


def test_keep_incidents_is_read_from_the_file_of_release_0_8(tmp_path):
    def checksum(options):
        return zlib.crc32(json.dumps(options, sort_keys=True).encode())

    basic, extended = {"keep": "2d"}, {"keep_incidents": "90d"}
    document = {"options": basic, "crc32": checksum(basic)}
    document |= {"extended": extended, "extended_crc32": checksum(extended)}
    (tmp_path / "retention.json").write_text(json.dumps(document))

    assert start(tmp_path).keep_incidents_s == 90 * DAY_S
    assert "extended" not in json.loads((tmp_path / "retention.json").read_text())
    assert start(tmp_path).keep_incidents_s == 90 * DAY_S
    start(tmp_path, keep_incidents="default")
    assert start(tmp_path).keep_incidents_s is None


def test_keep_incidents_persists_with_clickhouse(tmp_path):
    data = tmp_path / "new"
    start(data, CLICKHOUSE, keep_incidents="90d")

    assert start(data, CLICKHOUSE).keep_incidents_s == 90 * DAY_S
    start(data, CLICKHOUSE, keep_incidents="default")
    assert start(data, CLICKHOUSE).keep_incidents_s is None


def test_clickhouse_neither_uses_nor_changes_the_limits_of_local_storage(tmp_path):
    start(tmp_path, keep="30d")
    start(tmp_path, CLICKHOUSE, keep="1d", keep_incidents="90d")

    assert start(tmp_path, CLICKHOUSE).keep_s == StoreBounds().keep_s
    assert start(tmp_path).keep_s == 30 * DAY_S


def test_invalid_keep_incidents_is_rejected(tmp_path):
    with pytest.raises(ConfigError, match="--keep-incidents: "):
        start(tmp_path, keep_incidents="soon")


def test_backup_carries_the_options(tmp_path):
    data, copy = tmp_path / "data", tmp_path / "copy"
    with_store(data, write(1))
    start(data, keep="30d")

    assert main(["backup", str(copy), "--data", str(data)]) == 0

    assert start(copy).keep_s == 30 * DAY_S


@pytest.mark.parametrize(
    ("age_days", "options", "keep_days"),
    [(6, {}, 7), (20, {}, 40), (20, {"keep": "3d"}, 3)],
)
def test_default_is_widened_for_older_data_without_valid_saved_options(
    tmp_path, age_days, options, keep_days
):
    clock = FakeClock()

    async def age(store):
        await write(1)(store)
        for days in (1, age_days):
            clock.advance(days * DAY_S)
            await store.tidy()

    with_store(tmp_path, age, StoreBounds(keep_s=30 * DAY_S), clock)
    start(tmp_path, keep="31d")
    saved = tmp_path / "retention.json"
    saved.write_text(saved.read_text().replace("31d", "11d"))

    assert start(tmp_path, **options).keep_s == keep_days * DAY_S


def test_read_only_with_alerts_is_rejected(tmp_path):
    with pytest.raises(ConfigError, match="--read-only cannot be used with"):
        StackConfig(data_dir=tmp_path, read_only=True, alerts=tmp_path / "rules.yaml")
