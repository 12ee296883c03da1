"""Runs aiosmtpd until its input ends, and appends each mail and log-in to a file in a folder."""

import asyncio
import email
import email.policy
import json
import os
import ssl
import sys
from typing import Any

from aiosmtpd.smtp import SMTP, AuthResult

FOLDER, HOST, PORT, SECURITY = sys.argv[1:5]


def record(name: str, entry: object) -> None:
    with open(os.path.join(FOLDER, name), "a") as file:
        file.write(json.dumps(entry) + "\n")


def authenticate(server: Any, session: Any, envelope: Any, mechanism: str, login: Any) -> Any:
    record("logins", login.login.decode())
    return AuthResult(success=login.password.decode() == os.environ["PASSWORD"], handled=False, auth_data=login)


class Handler:
    async def handle_RCPT(self, server: Any, session: Any, envelope: Any, address: str, options: list[str]) -> str:
        if address.startswith("unknown@"):
            return "550 no such user"
        if address.startswith("later@"):
            return "450 try again later"
        envelope.rcpt_tos.append(address)
        return "250 OK"

    async def handle_DATA(self, server: Any, session: Any, envelope: Any) -> str:
        message = email.message_from_bytes(envelope.content, policy=email.policy.default)
        entry = {
            "from": envelope.mail_from,
            "to": envelope.rcpt_tos,
            "subject": str(message["subject"]),
            "body": message.get_content(),
            "user": session.auth_data.login.decode() if session.authenticated else None,
            "is_encrypted": server.transport.get_extra_info("ssl_object") is not None,
        }
        record("mails", entry)
        return "250 OK"


async def main() -> None:
    context = None
    if SECURITY != "none":
        context = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
        context.load_cert_chain(sys.argv[5], sys.argv[6])

    def connection() -> Any:
        # It accepts a password without TLS, so that tests notice a client that sends one.
        upgrade = context if SECURITY == "starttls" else None
        return SMTP(Handler(), hostname="mail", tls_context=upgrade, authenticator=authenticate, auth_require_tls=False)

    loop = asyncio.get_running_loop()
    server = await loop.create_server(connection, HOST, int(PORT), ssl=context if SECURITY == "tls" else None)
    print(server.sockets[0].getsockname()[1], flush=True)
    await loop.run_in_executor(None, sys.stdin.read)


asyncio.run(main())
