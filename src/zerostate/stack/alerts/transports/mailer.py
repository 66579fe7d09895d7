"""The SMTP connection to a destination."""

import asyncio
import base64
import binascii
import hmac
import smtplib
import socket
import ssl
import threading
from collections.abc import Mapping
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, suppress
from email.headerregistry import Address
from email.message import EmailMessage
from email.policy import SMTP
from email.utils import formatdate, make_msgid
from typing import Final, cast, final
from urllib.parse import urlsplit

from zerostate.clock import Clock
from zerostate.errors import ConfigError
from zerostate.stack.alerts.destinations import Destination
from zerostate.stack.alerts.transports.failures import (
    DeliveryError,
    UnreachableError,
    quotable,
)
from zerostate.stack.alerts.transports.webhook import TIMEOUT_S
from zerostate.stack.config.email_addresses import parse_mailbox
from zerostate.stack.pipelines.exporters.http_client import origin_of
from zerostate.units import NS_PER_S

_SESSION_TIMEOUT_S: Final = 6 * TIMEOUT_S
"""The limit for all commands of a message, each of which may take `TIMEOUT_S`."""

_SUBMISSION_PORT: Final = 587

_AUTHENTICATED: Final = 235
_CHALLENGE: Final = 334
_PERMANENT_CODES: Final = range(500, 600)

_SHARED_REFUSAL_NS: Final = 45 * NS_PER_S
"""How long a refused login also counts for other recipients. A retry comes later than this."""

_LOCAL_SUFFIXES: Final = (".localdomain", ".localhost", ".local", ".arpa")

_STEPS: Final[Mapping[type[Exception], str]] = {
    smtplib.SMTPHeloError: "the greeting (see the setting hello)",
    smtplib.SMTPAuthenticationError: "the username and password",
    smtplib.SMTPSenderRefused: "the sender",
    smtplib.SMTPRecipientsRefused: "the delivery to the recipient",
    smtplib.SMTPDataError: "the message",
}


@final
class Account:
    """A login that is tried sparingly, because servers lock it after a few failures."""

    def __init__(self, username: str, password: str, clock: Clock) -> None:
        self._username, self._password, self._clock = username, password, clock
        self._lock = threading.Lock()
        self._refusal: smtplib.SMTPAuthenticationError | None = None
        self._refused_ns = self._refusals = 0

    def log_in(self, client: smtplib.SMTP) -> None:
        """Authenticate a connection. Thread-safe, and raises like `smtplib.SMTP.login`."""
        with self._lock:
            now_ns = self._clock.monotonic_ns()
            if self._refusal and now_ns - self._refused_ns < _SHARED_REFUSAL_NS:
                raise self._refusal
            try:
                self._authenticate(client)
            except smtplib.SMTPAuthenticationError as error:
                self._refusal, self._refused_ns = error, now_ns
                self._refusals += 1
                raise

    def _authenticate(self, client: smtplib.SMTP) -> None:
        client.ehlo_or_helo_if_needed()
        offered = client.esmtp_features.get("auth", "").upper().split()
        usable = [each for each in ("PLAIN", "LOGIN", "CRAM-MD5") if each in offered]
        if not usable:
            raise smtplib.SMTPNotSupportedError(
                f"it offers {', '.join(offered) or 'no mechanism'} instead of PLAIN, LOGIN or CRAM-MD5;"
                " omit the credentials if it needs none"
            )
        if self._refusals:
            # Otherwise smtplib would repeat a wrong password with every mechanism.
            usable = [usable[(self._refusals - 1) % len(usable)]]
        if (self._username + self._password).isascii():
            client.esmtp_features["auth"] = " ".join(usable)
            client.login(self._username, self._password)
        else:
            self._authenticate_in_utf8(client, usable[0])

    def _authenticate_in_utf8(self, client: smtplib.SMTP, mechanism: str) -> None:
        """Authenticate without `smtplib.SMTP.login`, which encodes only ASCII."""
        username = self._username.encode(errors="replace")
        password = self._password.encode(errors="replace")
        if mechanism == "PLAIN":
            credentials = _base64(b"\0" + username + b"\0" + password)
            code, reply = client.docmd("AUTH", f"PLAIN {credentials}")
        else:
            code, reply = client.docmd("AUTH", mechanism)
        if mechanism == "LOGIN":
            for response in (username, password):
                if code == _CHALLENGE:
                    code, reply = client.docmd(_base64(response))
        elif mechanism == "CRAM-MD5" and code == _CHALLENGE:
            with suppress(binascii.Error):  # An invalid challenge fails the login.
                digest = hmac.digest(password, base64.b64decode(reply), "md5").hex()
                code, reply = client.docmd(_base64(username + b" " + digest.encode()))
        if code != _AUTHENTICATED:
            raise smtplib.SMTPAuthenticationError(code, reply)


@final
class Mailer:
    def __init__(self, destination: Destination, account: Account) -> None:
        self._destination, self._account = destination, account
        self._settings = destination.settings
        self._sender = parse_mailbox(destination.settings.from_, "from")
        self._domain = self._sender.address.partition("@")[2]
        # A server that hangs must not occupy the threads that serve queries.
        self._thread = ThreadPoolExecutor(1, "email")

    async def post(self, content: object) -> None:
        """Send a result of `email_payload`, and wait until the server has accepted it.

        Raises:
            DeliveryError: It was not accepted. The message contains no secret.
        """
        origin = origin_of(self._settings.url)
        message = self._message(cast("Mapping[str, str]", content))
        try:
            async with asyncio.timeout(_SESSION_TIMEOUT_S):
                await asyncio.wrap_future(self._thread.submit(self._send, message))
        except smtplib.SMTPRecipientsRefused as error:
            [(code, reply)] = error.recipients.values()
            raise self._refusal(error, code, reply) from error
        except smtplib.SMTPResponseException as error:
            raise self._refusal(error, error.smtp_code, error.smtp_error) from error
        except (OSError, ConfigError) as error:
            problem = f"cannot send through {origin}: {_cause(error)}"
            raise UnreachableError(problem) from error

    async def aclose(self) -> None:
        self._thread.shutdown(wait=False, cancel_futures=True)

    def _refusal(
        self, error: Exception, code: int, reply: str | bytes
    ) -> DeliveryError:
        is_about_message = isinstance(error, smtplib.SMTPDataError)
        kind = DeliveryError if is_about_message else UnreachableError
        step = _STEPS.get(type(error), "the connection")
        text = reply if isinstance(reply, str) else reply.decode(errors="replace")
        return kind(
            f"{origin_of(self._settings.url)} refused {step} with SMTP {code}",
            reason=quotable(text, self._destination),
            is_permanent=code in _PERMANENT_CODES,
        )

    def _greeting_name(self) -> str:
        """Return a name for EHLO. Servers refuse the short and local ones of containers."""
        if self._settings.hello:
            return self._settings.hello
        name = socket.getfqdn()
        is_usable = (
            "." in name and name.isascii() and not name.endswith(_LOCAL_SUFFIXES)
        )
        return name if is_usable else self._domain

    def _message(self, content: Mapping[str, str]) -> EmailMessage:
        name, address = self._sender
        message = EmailMessage(SMTP)
        message["From"] = Address(name or "ZeroState", *address.split("@"))
        message["To"] = self._settings.to
        message["Subject"] = content["subject"]
        message["Date"] = formatdate(usegmt=True)
        message["Message-ID"] = make_msgid(domain=self._domain)
        # This prevents out-of-office replies (RFC 3834).
        message["Auto-Submitted"] = "auto-generated"
        message.set_content(content["text"], cte="quoted-printable")
        return message

    def _send(self, message: EmailMessage) -> None:
        settings, url = self._settings, urlsplit(self._settings.url)
        host, context = url.hostname or "", settings.tls.context()
        name = self._greeting_name()
        client: smtplib.SMTP
        if url.scheme == "smtps":
            port = url.port or smtplib.SMTP_SSL_PORT
            client = smtplib.SMTP_SSL(
                host, port, name, timeout=TIMEOUT_S, context=context
            )
        else:
            port = url.port or _SUBMISSION_PORT
            client = smtplib.SMTP(host, port, name, timeout=TIMEOUT_S)
        try:
            if url.scheme == "smtp" and not settings.tls.insecure:
                client.starttls(context=context)
            if settings.username:
                self._account.log_in(client)
            client.sendmail(self._sender.address, [settings.to], message.as_bytes())
        finally:
            # An error after the message was accepted must not cause a retry.
            with closing(client), suppress(OSError):
                client.quit()


def _base64(data: bytes) -> str:
    return base64.b64encode(data).decode()


def _cause(error: Exception) -> str:
    """Describe a failure to which the server gave no reply."""
    text = str(error) or "timed out"
    match error:
        case ssl.SSLCertVerificationError():
            return f"{error.verify_message}; check the host name and tls.ca_file"
        case ssl.SSLError() | smtplib.SMTPServerDisconnected():
            return f"{text}; port 465 usually needs smtps://, and other ports smtp://"
        case smtplib.SMTPNotSupportedError() if "STARTTLS" in text:
            return "it does not offer STARTTLS; for a local relay, set tls.insecure"
    return text
