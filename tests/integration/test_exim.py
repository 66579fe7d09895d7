"""``zerostate alerts test`` against Exim, which can only deliver to a local file."""

import email
import email.policy
import os
import pwd
import shutil
import socketserver
import subprocess
import threading
from pathlib import Path
from tempfile import TemporaryDirectory

import pytest

from kit.export.certificates import make_certificates
from kit.processes.requirements import require
from zerostate.cli.main import main

_CONFIGURATION = """
primary_hostname = mail.example.test
spool_directory = HOME/spool
log_file_path = HOME/%slog
keep_environment =
tls_certificate = HOME/certificate
tls_privatekey = HOME/key
acl_smtp_rcpt = recipient
queue_only

begin acl
recipient:
  deny condition = ${if !match{$sender_helo_name}{[a-z][.][a-z]}}
       message = HELO needs a qualified name
  deny !local_parts = ops : oncall
       message = no such mailbox
  accept authenticated = *

begin routers
everyone:
  driver = accept
  transport = mailbox

begin transports
mailbox:
  driver = appendfile
  directory = HOME/mail
  maildir_format
  user = ACCOUNT

begin authenticators
PLAIN:
  driver = plaintext
  server_prompts = :
  server_condition = ${if eq{$auth3}{!right}}
"""


class _Exim(socketserver.ThreadingTCPServer):
    """A loopback port that hands each connection to an unprivileged Exim, as inetd does."""

    def __init__(self, home, certificates):
        # A copy lacks the setuid bit, so it cannot touch the system's mail.
        program = shutil.copyfile(require("exim"), home / "exim")
        program.chmod(0o755)
        super().__init__(("127.0.0.1", 0), None)
        account = pwd.getpwuid(os.getuid()) if os.getuid() else pwd.getpwnam("nobody")
        self.ids = {"user": account.pw_uid, "group": account.pw_gid}
        self.home, self.command = home, [program, "-C", home / "conf"]
        shutil.copyfile(certificates.server, home / "certificate")
        shutil.copyfile(certificates.server_key, home / "key")
        text = f"exim_user = ACCOUNT\nexim_group = {account.pw_gid}\n{_CONFIGURATION}"
        text = text.replace("ACCOUNT", account.pw_name).replace("HOME", str(home))
        (home / "conf").write_text(text)
        for path in (home, *home.iterdir()):
            shutil.chown(path, **self.ids)

    def finish_request(self, request, _address):
        self._run("-bs", stdin=request, stdout=request)

    def _run(self, option, **streams):
        command = [*self.command, option]
        subprocess.run(command, cwd="/", timeout=60, check=False, **self.ids, **streams)

    def delivered(self):
        self._run("-qf")
        return [
            email.message_from_bytes(path.read_bytes(), policy=email.policy.default)
            for path in self.home.glob("mail/new/*")
        ]


@pytest.fixture
def send(tmp_path, capsys):
    """Return a function that returns the exit code, the output and the delivered mail."""
    certificates, file = make_certificates(tmp_path), tmp_path / "alerts.yaml"

    def run(**overrides):
        with TemporaryDirectory(dir="/tmp") as home:
            with _Exim(Path(home), certificates) as exim:
                settings = {
                    "url": "smtp://127.0.0.1",
                    "port": exim.server_address[1],
                    "from": "Équipe, Shop <stack@example.test>",
                    "to": ["ops@example.test", "On Call <oncall@example.test>"],
                    "username": "stack",
                    "password": "!right",
                    "tls": {"ca_file": str(certificates.ca)},
                }
                file.write_text(f"email: {settings | overrides}", encoding="utf-8")
                threading.Thread(target=exim.serve_forever, args=(0.01,)).start()
                try:
                    code = main(["alerts", "test", str(file)])
                finally:
                    exim.shutdown()
            return code, capsys.readouterr().out, exim.delivered()

    return run


def test_marked_message_reaches_each_mailbox(send):
    code, output, messages = send()

    assert (code, output.count(": accepted")) == (0, 2), output
    recipients = sorted(each["To"] for each in messages)
    assert recipients == ["oncall@example.test", "ops@example.test"]
    assert messages[0]["Subject"] == (
        "[ZeroState] Test notification from ZeroState; no action is needed."
    )
    assert messages[0]["From"].addresses[0].display_name == "Équipe, Shop"


@pytest.mark.parametrize(
    ("settings", "reason", "delivered"),
    [
        ({"hello": "container"}, "SMTP 550: HELO needs a qualified name", 0),
        ({"password": "outdated"}, "SMTP 535: Incorrect authentication data", 0),
        ({"to": "left@example.test; ops@example.test"}, "SMTP 550: no such mailbox", 1),
    ],
)
def test_refusal_is_printed_with_the_reason(send, settings, reason, delivered):
    code, output, messages = send(**settings)

    assert reason in output
    assert (code, len(messages)) == (3, delivered)
