import pytest

from zerostate.errors import ConfigError
from zerostate.stack.config.store_address import StoreAddress

PASSWORD = "p%40ss"


def test_parse_reads_all_components():
    address = StoreAddress.parse(
        f"clickhouse://me:{PASSWORD}@db.test:9440/traces?secure=true&ca_cert=/ca.pem"
    )

    assert address == StoreAddress(
        host="db.test",
        port=9440,
        database="traces",
        user="me",
        password="p@ss",
        is_secure=True,
        ca_cert="/ca.pem",
    )


def test_parse_requires_only_host():
    assert StoreAddress.parse("clickhouse://db.test") == StoreAddress(host="db.test")


@pytest.mark.parametrize(
    ("url", "shown"),
    [
        (f"clickhouse://me:{PASSWORD}@db.test/traces", "db.test/traces"),
        (f"clickhouse://me:{PASSWORD}@[::1]:8123", "[::1]:8123/default"),
    ],
)
def test_str_and_repr_omit_password(url, shown):
    address = StoreAddress.parse(url)

    assert str(address) == shown
    assert "p@ss" not in repr(address)


@pytest.mark.parametrize(
    "url",
    [
        "",
        "db.test/traces",
        "http://me:p%40ss@db.test/traces",
        "clickhouse:///traces",
        "clickhouse://me:p%40ss/word@db.test",
        "clickhouse://me:12/p%40ss@db.test",
        "clickhouse://me:12#p%40ss@db.test",
        "clickhouse://me:p%40ss@db.test:port",
        "clickhouse://me:p%40ss@db.test?sslmode=on",
    ],
)
def test_invalid_url_is_rejected_without_leaking_password(url):
    with pytest.raises(ConfigError) as caught:
        StoreAddress.parse(url)

    assert "--store" in str(caught.value)
    assert "p%40" not in str(caught.value)
    assert caught.value.__suppress_context__ or caught.value.__context__ is None
