"""Decides whether a Unix account may use the hub, and notices when one of its ways to log in is taken away."""

import contextlib
import hashlib
import os
import pwd
import re
import shlex
import time
from typing import TypedDict

from commands import CommandError, NoAnswerError, run

FIRST_UID = 1000
NOBODY = 65534


class RefusedError(Exception):
    """The account may not use the hub, and the message says why."""


class KeySource(TypedDict):
    """A command that prints SSH keys of an account, and the hashes of those that it has printed."""

    user: str
    command: list[str]
    keys: list[str]


class Credentials(TypedDict):
    """Everything with which somebody could log in to an account at one time."""

    account: str
    sources: list[KeySource]


async def current_credentials(name: str) -> Credentials:
    account = await account_hash(name)
    sources = await key_sources(name)
    for source in sources:
        try:
            source["keys"] = await read_keys(source)
        except NoAnswerError as error:
            raise RefusedError(f"the SSH keys of {name} cannot be read: {error}") from error
    return {"account": account, "sources": sources}


async def require_unrevoked(name: str, credentials: Credentials) -> None:
    """Raises RefusedError if any of them is gone, since the hub cannot know which one was used."""
    if await account_hash(name) != credentials["account"]:
        raise RefusedError(f"{name} has another password or id")
    for source in credentials["sources"]:
        # The server of the homes may be down. The other sources still count then.
        with contextlib.suppress(NoAnswerError):
            if source["keys"] and not set(source["keys"]) <= set(await read_keys(source)):
                raise RefusedError(f"an SSH key of {name} was removed")


async def account_hash(name: str) -> str:
    """Returns a hash of the id and password of an account that may use the hub."""
    try:
        account = pwd.getpwnam(name)
    except KeyError:
        raise RefusedError(f"there is no account {name}") from None
    if account.pw_uid < FIRST_UID or account.pw_uid == NOBODY:
        raise RefusedError(f"{name} is an account of the system; use your own")
    if os.path.basename(account.pw_shell) in ("nologin", "false"):
        raise RefusedError(f"{name} has no login shell")

    password = expiry_day = ""
    # Accounts of LDAP have no such entry.
    with contextlib.suppress(CommandError):
        fields = (await run("getent", "shadow", "--", name)).split(":")
        password, expiry_day = fields[1], fields[7]
    if expiry_day.isdigit() and int(expiry_day) * 86400 <= time.time():
        raise RefusedError(f"the account {name} has expired")
    return digest(f"{account.pw_uid}:{password}")


async def key_sources(name: str) -> list[KeySource]:
    """Returns the places in which sshd looks for the keys of an account."""
    account = pwd.getpwnam(name)
    settings = {"authorizedkeysfile": ".ssh/authorized_keys", "authorizedkeyscommand": "none"}
    # The node may have no sshd.
    with contextlib.suppress(CommandError):
        said = await run("sh", "-c", '. /usr/local/lib/jupyterhub/host.sh && sshd_settings_of "$1"', "sh", name)
        settings.update(line.partition(" ")[::2] for line in said.splitlines())

    def expand(text: str) -> str:
        tokens = {"%%": "%", "%u": name, "%U": str(account.pw_uid), "%h": account.pw_dir}
        return re.sub("%.", lambda token: tokens.get(token[0], ""), text)

    sources: list[KeySource] = []
    for pattern in settings["authorizedkeysfile"].split():
        path = os.path.join(account.pw_dir, expand(pattern))
        sources.append({"user": name, "command": ["head", "--bytes=1M", "--", path], "keys": []})
    if settings["authorizedkeyscommand"] != "none":
        words = [expand(word) for word in shlex.split(settings["authorizedkeyscommand"])]
        command = words if len(words) > 1 else [*words, name]
        sources.append({"user": expand(settings["authorizedkeyscommanduser"]), "command": command, "keys": []})
    return sources


async def read_keys(source: KeySource) -> list[str]:
    try:
        text = await run(*source["command"], user=source["user"], timeout_s=5)
    except NoAnswerError:
        raise
    except CommandError:
        # sshd would find no key either.
        return []
    lines = (line.strip() for line in text.splitlines())
    return [digest(line) for line in lines if line and not line.startswith("#")]


def digest(text: str) -> str:
    return hashlib.sha256(text.encode()).hexdigest()
