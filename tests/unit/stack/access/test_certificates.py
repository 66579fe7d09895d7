"""Validation and reloading of TLS certificates."""

import shutil

import pytest

from kit.export.certificates import make_certificates
from zerostate.errors import ConfigError
from zerostate.stack.access.certificates import Certificates
from zerostate.stack.access.tls_files import TlsFiles, tls_files
from zerostate.testing import FakeClock


@pytest.fixture(scope="module")
def bundle(tmp_path_factory):
    return make_certificates(tmp_path_factory.mktemp("certificates"))


def test_certificate_is_reloaded_once_key_matches(bundle, tmp_path, caplog):
    files = TlsFiles(cert_file=tmp_path / "c.pem", key_file=tmp_path / "k.pem")
    shutil.copy(bundle.server, files.cert_file)
    shutil.copy(bundle.server_key, files.key_file)
    clock = FakeClock()
    certificates = Certificates(files, clock)
    shutil.copy(bundle.client, files.cert_file)

    assert not certificates.renew()
    clock.advance(files.reload_interval_s)
    assert not certificates.renew()
    assert "keeping the previous certificate" in caplog.records[-1].message
    shutil.copy(bundle.client_key, files.key_file)
    clock.advance(files.reload_interval_s)
    assert certificates.renew()


def test_invalid_files_are_named_in_error(bundle, tmp_path):
    empty = tmp_path / "empty.pem"
    empty.write_text("")
    for cert, key, client_ca, problem in (
        (tmp_path / "none", bundle.server_key, None, "none: cannot be read"),
        (bundle.server, bundle.client_key, None, "expected a PEM certificate and its"),
        (empty, bundle.server_key, None, "expected a PEM certificate and its"),
        (
            bundle.server,
            bundle.server_key,
            empty,
            "empty.pem: contains no PEM certificate",
        ),
    ):
        files = TlsFiles(cert_file=cert, key_file=key, client_ca_file=client_ca)
        with pytest.raises(ConfigError, match=problem):
            Certificates(files)


def test_incomplete_tls_options_are_rejected(bundle):
    assert tls_files(None, None, None) is None
    for options in (
        (bundle.server, None, None),
        (None, bundle.server_key, None),
        (None, None, bundle.ca),
    ):
        with pytest.raises(ConfigError, match="--tls-cert and --tls-key"):
            tls_files(*options)
