"""The removal of credentials from URLs that are displayed."""

import pytest

from zerostate._base.url_credentials import mask_credentials, without_credentials


@pytest.mark.parametrize(
    ("url", "removed", "masked"),
    [
        ("", "", ""),
        ("http://h:1/a", "http://h:1/a", "http://h:1/a"),
        ("http://me:secret@h/a?key=secret", "http://h/a", "http://***@h/a?***"),
        ("me:secret@h:1", "h:1", "***@h:1"),
        ("grpc+tls://me:secret@h", "grpc+tls://h", "grpc+tls://***@h"),
        ("http://me:sec/r@e\nt@h/a", "http://h/a", "http://***@h/a"),
        ("me:sec://ret@h", "h", "***@h"),
        ("http://h?key=secret", "http://h", "http://h?***"),
        ("http://h/?key=secret&to=http://b", "http://h/", "http://h/?***"),
        ("http://me:sec?ret@h", "http://", "http://***"),
        ("http://h/?user=me@b&key=secret", "http://", "http://***"),
    ],
)
def test_displayed_url_has_no_credentials(url, removed, masked):
    assert (without_credentials(url), mask_credentials(url)) == (removed, masked)
