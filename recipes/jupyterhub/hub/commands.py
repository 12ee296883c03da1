"""Runs programs for the hub, as root or as a user, with a time limit."""

import asyncio
import contextlib
import os
import pwd
from asyncio.subprocess import PIPE

PATH = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"


class CommandError(Exception):
    """The program has failed, and the message is what it has said."""


class NoAnswerError(CommandError):
    """The program has not ended in time, so its result is unknown."""


async def run(*command: str, user: str = "root", env: dict[str, str] | None = None, timeout_s: int = 30) -> str:
    """Returns the output of a program."""
    try:
        account = pwd.getpwnam(user)
        process = await asyncio.create_subprocess_exec(
            *command,
            stdin=asyncio.subprocess.DEVNULL,
            stdout=PIPE,
            stderr=PIPE,
            cwd="/",
            env={"PATH": PATH, "HOME": account.pw_dir, "USER": user, "LOGNAME": user, **(env or {})},
            user=account.pw_uid,
            group=account.pw_gid,
            extra_groups=os.getgrouplist(user, account.pw_gid),
            start_new_session=True,
        )
    except (KeyError, OSError) as error:
        raise CommandError(f"cannot run {command[0]} as {user}: {error}") from error

    try:
        output, errors = await asyncio.wait_for(process.communicate(), timeout_s)
    except TimeoutError:
        raise NoAnswerError(f"{command[0]} has not answered within {timeout_s} seconds") from None
    finally:
        if process.returncode is None:
            with contextlib.suppress(ProcessLookupError):
                process.kill()

    if process.returncode != 0:
        raise CommandError(errors.decode(errors="replace").strip() or f"{command[0]} has failed")
    return output.decode(errors="replace")
