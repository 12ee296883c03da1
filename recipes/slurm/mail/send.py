"""send-mail.py SETTINGS SPOOL WARNING: sends what mailprog.sh has queued, and keeps it while the relay is away."""

from __future__ import annotations

import base64
import json
import re
import smtplib
import socket
import ssl
import subprocess
import sys
import time
from dataclasses import dataclass
from email.message import EmailMessage
from email.utils import formatdate, make_msgid
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

ADDRESS = re.compile(r"[A-Za-z0-9_][A-Za-z0-9_.+=%'-]*@[A-Za-z0-9][A-Za-z0-9.-]*")
AGE_MAX_S = 3 * 86400
BATCH_MAX = 100
QUEUE_MAX = 10000
REPORT_LINES_MAX = 50
# The accounting learns of the end of a job a moment after MailProg.
DELAY_S = 5
PAUSE_MAX_S = 300
TIMEOUT_S = 30
WARNING_S = 86400


@dataclass
class Request:
    """A file of the spool."""

    path: Path
    queued_at: float
    subject: str
    recipients: str
    job: str
    user: str
    event: str


class UndeliverableError(Exception):
    """Another attempt would fail too."""


def read_request(path: Path) -> Request:
    fields = path.read_bytes().decode(errors="replace").split("\0")
    if len(fields) != 6:
        raise UndeliverableError("its file is damaged")
    subject, recipients, job, user, event, _ = fields
    # The name of a job may have line breaks.
    subject = "".join(character if character.isprintable() else " " for character in subject)
    return Request(path, path.stat().st_mtime, subject, recipients, job, user, event)


def address_of(name: str, settings: dict[str, Any]) -> str:
    address: str = settings["addresses"].get(name, name)
    if "@" not in address and settings["domain"]:
        address = f"{address}@{settings['domain']}"
    if not ADDRESS.fullmatch(address):
        raise UndeliverableError(f"{name[:100]!r} has no valid address")
    return address


def efficiency_of(request: Request) -> str:
    if request.event not in ("Ended", "Failed") or not request.job.isdigit():
        return ""
    try:
        report = subprocess.run(["slurm-efficiency", request.job], capture_output=True, timeout=TIMEOUT_S, check=True)
    except (OSError, subprocess.SubprocessError):
        return f"The accounting has not answered. Try `slurm-efficiency {request.job}` later.\n"
    lines = report.stdout.decode(errors="replace").splitlines(keepends=True)
    rest = f"`slurm-efficiency {request.job}` shows all tasks.\n" if len(lines) > REPORT_LINES_MAX else ""
    return "".join(lines[:REPORT_LINES_MAX]) + rest


def compose(request: Request, settings: dict[str, Any]) -> EmailMessage:
    message = EmailMessage()
    message["From"] = settings["from"]
    message["To"] = ", ".join(address_of(name.strip(), settings) for name in request.recipients.split(","))
    # The name of a job must not be decoded as a MIME word.
    message["Subject"] = f"[{settings['cluster']}] {request.subject}".replace("=?", "= ?")
    message["Date"] = formatdate(request.queued_at, localtime=True)
    message["Message-ID"] = make_msgid(domain=settings["from"].rpartition("@")[2])
    message["Auto-Submitted"] = "auto-generated"
    origin = f"Submitted by {request.user} on the cluster {settings['cluster']}."
    message.set_content(f"{request.subject}\n{origin}\n\n{efficiency_of(request)}", cte="quoted-printable")
    return message


def connect(settings: dict[str, Any]) -> smtplib.SMTP:
    """A password is sent only over TLS with a valid certificate."""
    relay = urlsplit(settings["relay"] if "://" in settings["relay"] else f"smtp://{settings['relay']}")
    host = relay.hostname or ""
    context = ssl.create_default_context(cadata=settings["ca"] or None)
    client: smtplib.SMTP
    if relay.scheme == "smtps":
        client = smtplib.SMTP_SSL(host, relay.port or 465, socket.getfqdn(), timeout=TIMEOUT_S, context=context)
    else:
        client = smtplib.SMTP(host, relay.port or 25, socket.getfqdn(), timeout=TIMEOUT_S)
        client.ehlo()
        if settings["user"] or settings["ca"]:
            client.starttls(context=context)
        elif client.has_extn("starttls"):
            context.check_hostname = False
            context.verify_mode = ssl.CERT_NONE
            client.starttls(context=context)
    if settings["user"]:
        log_in(client, settings["user"], settings["password"])
    return client


def log_in(client: smtplib.SMTP, user: str, password: str) -> None:
    """smtplib takes only ASCII, and its error would show a part of any other password."""
    if password.isascii():
        client.login(user, password)
        return
    client.ehlo()
    code, text = client.docmd("AUTH PLAIN", base64.b64encode(f"\0{user}\0{password}".encode()).decode())
    if code != 235:
        raise smtplib.SMTPAuthenticationError(code, text)


def send(client: smtplib.SMTP, message: EmailMessage) -> None:
    try:
        refused = client.send_message(message)
    except smtplib.SMTPRecipientsRefused as error:
        if any(code < 500 for code, _ in error.recipients.values()):
            raise
        refused = error.recipients
    except smtplib.SMTPDataError as error:
        if error.smtp_code < 500:
            raise
        raise UndeliverableError(f"the relay has refused it: {error.smtp_error!r}") from error
    for address, (code, text) in refused.items():
        raise UndeliverableError(f"the relay has refused {address}: {code} {text.decode(errors='replace')}")


class Sender:
    def __init__(self, settings: Path, spool: Path, warning: Path) -> None:
        self.settings: dict[str, Any] = json.loads(settings.read_text(encoding="utf-8"))
        self.spool = spool
        self.warning = warning
        self.last_loss = ""
        self.last_loss_at = 0.0
        # The mails that the relay has deferred, each with the time of its next attempt.
        self.deferred: dict[Path, float] = {}
        self.last_deferral = ""

    def drop(self, path: Path, reason: str) -> None:
        self.last_loss = f"a mail about a job was dropped, since {reason}"
        self.last_loss_at = time.time()
        print(self.last_loss, flush=True)
        path.unlink()

    def due_files(self) -> list[Path]:
        """The oldest first, but new ones before those that were deferred."""
        paths = sorted(self.spool.glob("*.mail"))
        self.deferred = {path: self.deferred[path] for path in paths if path in self.deferred}
        due = []
        for number, path in enumerate(paths):
            age = time.time() - path.stat().st_mtime
            if age > AGE_MAX_S:
                self.drop(path, "the relay has not taken it for three days")
            elif number >= QUEUE_MAX:
                self.drop(path, f"{QUEUE_MAX} others were waiting")
            elif abs(age) >= DELAY_S and self.deferred.get(path, 0) <= time.monotonic():
                due.append(path)
        return sorted(due, key=lambda path: self.deferred.get(path, 0))[:BATCH_MAX]

    def send_due(self) -> None:
        """A recipient who has to wait does not hold up the others."""
        due = self.due_files()
        if not due:
            return
        with connect(self.settings) as client:
            for path in due:
                try:
                    send(client, compose(read_request(path), self.settings))
                except UndeliverableError as error:
                    self.drop(path, str(error))
                except (smtplib.SMTPRecipientsRefused, smtplib.SMTPDataError) as error:
                    self.deferred[path] = time.monotonic() + PAUSE_MAX_S
                    self.last_deferral = f"a mail about a job waits, since the relay has deferred it: {error}"
                    print(self.last_deferral, flush=True)
                else:
                    path.unlink()

    def warn(self, cause: str, remedy: str) -> None:
        """For `muster status`."""
        self.warning.parent.mkdir(parents=True, exist_ok=True)
        self.warning.write_text(f"{' '.join(cause.split())}\n{remedy}\n", encoding="utf-8")

    def run(self) -> None:
        pause_s = 1
        while True:
            try:
                self.send_due()
            except (OSError, ValueError) as error:
                cause = f"mail about jobs waits, since {self.settings['relay']} does not take it: {error}"
                print(cause, flush=True)
                self.warn(cause, "check the relay, and `mail` in the cluster file")
                pause_s = min(pause_s * 2, PAUSE_MAX_S)
            else:
                pause_s = 1
                if time.time() - self.last_loss_at < WARNING_S:
                    self.warn(
                        self.last_loss, "give each user a `mail`, or set `mail.domain`; see `journalctl -u slurm-mail`"
                    )
                elif self.deferred:
                    self.warn(self.last_deferral, "check that address; see `journalctl -u slurm-mail`")
                else:
                    self.warning.unlink(missing_ok=True)
            time.sleep(pause_s)


if __name__ == "__main__":
    Sender(*map(Path, sys.argv[1:4])).run()
