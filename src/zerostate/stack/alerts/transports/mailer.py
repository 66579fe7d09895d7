"""The SMTP connection to a destination."""

import asyncio
import smtplib
import ssl
from collections.abc import Mapping
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, suppress
from email.message import EmailMessage
from email.policy import SMTP
from email.utils import formatdate, make_msgid
from typing import Final, cast, final
from urllib.parse import urlsplit

from zerostate.errors import ConfigError
from zerostate.stack.alerts.destinations import Destination
from zerostate.stack.alerts.transports.webhook import (
    TIMEOUT_S,
    DeliveryError,
    UnreachableError,
)
from zerostate.stack.pipelines.exporters.http_client import origin_of

_SESSION_TIMEOUT_S: Final = 6 * TIMEOUT_S
"""The limit for all commands of a message, each of which may take `TIMEOUT_S`."""

_SUBMISSION_PORT: Final = 587


@final
class Mailer:
    def __init__(self, destination: Destination) -> None:
        self._settings = destination.settings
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
        except smtplib.SMTPDataError as error:
            problem = f"{origin} rejected the message with SMTP {error.smtp_code}"
            raise DeliveryError(problem) from error
        except (OSError, ConfigError) as error:
            problem = f"cannot send through {origin}: {_cause(error)}"
            raise UnreachableError(problem) from error

    async def aclose(self) -> None:
        self._thread.shutdown(wait=False, cancel_futures=True)

    def _message(self, content: Mapping[str, str]) -> EmailMessage:
        sender = self._settings.from_
        message = EmailMessage(SMTP)
        message["From"] = f"ZeroState <{sender}>"
        message["To"] = self._settings.to
        message["Subject"] = content["subject"]
        message["Date"] = formatdate(usegmt=True)
        message["Message-ID"] = make_msgid(domain=sender.partition("@")[2])
        # This prevents out-of-office replies (RFC 3834).
        message["Auto-Submitted"] = "auto-generated"
        message.set_content(content["text"], cte="quoted-printable")
        return message

    def _send(self, message: EmailMessage) -> None:
        settings, url = self._settings, urlsplit(self._settings.url)
        host, context = url.hostname or "", settings.tls.context()
        client: smtplib.SMTP
        if url.scheme == "smtps":
            port = url.port or smtplib.SMTP_SSL_PORT
            client = smtplib.SMTP_SSL(host, port, timeout=TIMEOUT_S, context=context)
        else:
            client = smtplib.SMTP(host, url.port or _SUBMISSION_PORT, timeout=TIMEOUT_S)
        with closing(client):
            if url.scheme == "smtp" and not settings.tls.insecure:
                client.starttls(context=context)
            if settings.username:
                client.login(settings.username, settings.password)
            client.sendmail(settings.from_, [settings.to], message.as_bytes())
            # The message has been accepted, so an error must not cause a retry.
            with suppress(OSError):
                client.quit()


def _cause(error: Exception) -> str:
    """Describe a failure without the server's text, which may quote the credentials."""
    match error:
        case smtplib.SMTPAuthenticationError():
            return f"SMTP {error.smtp_code}; check username and password"
        case smtplib.SMTPSenderRefused():
            return f"SMTP {error.smtp_code} for the sender; check from and username"
        case smtplib.SMTPRecipientsRefused():
            [(code, _)] = error.recipients.values()
            return f"SMTP {code} for the recipient; check to"
        case smtplib.SMTPResponseException():
            return f"SMTP {error.smtp_code}"
        case ssl.SSLCertVerificationError():
            return f"{error.verify_message}; check the host name and tls.ca_file"
    return str(error) or "timed out"
