"""The transaction journal, fee calculation and `ChainConfig`."""

import pytest

from kit.closed_port import UNREACHABLE_ADDRESS
from zerostate.errors import (
    ChainError,
    ConfigError,
    StoreCorruptError,
    StoreLockedError,
)
from zerostate.evidence.ethereum import EthKey
from zerostate.payment.chain import ChainConfig
from zerostate.payment.chain.config import JOURNAL_FILE
from zerostate.payment.chain.journal import Journal
from zerostate.payment.chain.transactions import Fees, bumped_fees, initial_fees

KEY = EthKey(b"\x0b" * 32)


def config(folder, **changes):
    return ChainConfig(data_dir=folder, url=f"http://{UNREACHABLE_ADDRESS}", **changes)


def test_journal_is_locked_exclusively(tmp_path):
    path = tmp_path / JOURNAL_FILE
    journal = Journal.open(path, chain="1:a", sender=KEY.address)

    with pytest.raises(StoreLockedError):
        Journal.open(path, chain="1:a", sender=KEY.address)

    journal.close()


def test_journal_rejects_non_database_file(tmp_path):
    path = tmp_path / JOURNAL_FILE
    path.write_bytes(b"no database" * 1000)

    with pytest.raises(StoreCorruptError):
        Journal.open(path, chain="1:a", sender=KEY.address)


def test_fees_are_capped_by_config(tmp_path):
    settings = config(tmp_path, max_fee_wei=100, max_tip_wei=10)

    assert initial_fees(20, 50, settings) == Fees(50, 10)
    assert initial_fees(90, 50, settings) == Fees(100, 10)
    with pytest.raises(ChainError, match=r"max_fee_wei \(100\)"):
        initial_fees(101, 5, settings)
    assert bumped_fees(Fees(20, 1), 20, settings) == Fees(50, 10)
    assert bumped_fees(Fees(50, 10), 20, settings) == Fees(63, 13)
    assert bumped_fees(Fees(80, 10), 20, settings) == Fees(100, 13)
    assert bumped_fees(Fees(90, 10), 20, settings) is None


def test_config_reports_every_invalid_field(tmp_path):
    with pytest.raises(ConfigError) as caught:
        ChainConfig(
            data_dir=tmp_path,
            url="ftp://127.0.0.1",
            confirmations=0,
            poll_s=0,
            gas_margin_ratio=9,
        )

    assert [problem.partition(":")[0] for problem in caught.value.problems] == [
        "chain.confirmations",
        "chain.poll_s",
        "chain.gas_margin_ratio",
        "chain.url",
    ]


def test_config_repr_hides_url(tmp_path):
    assert "secret" not in repr(
        ChainConfig(data_dir=tmp_path, url="https://node.example/secret")
    )
