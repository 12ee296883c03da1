"""Submits, finds and cancels the Slurm jobs of notebooks."""

import asyncio
import contextlib
import pwd
import re
from dataclasses import dataclass

from commands import CommandError, run

NAME = "jupyterhub"
LOG = ".jupyterhub.log"
SCRIPT = "/usr/local/lib/jupyterhub/job.sh"
ACTIVE = {"PENDING", "CONFIGURING", "RUNNING", "SUSPENDED", "STOPPED", "RESIZING", "SIGNALING"}
# Reasons for waiting that only an administrator can remove.
HOPELESS = re.compile(r"Partition(Config|NodeLimit|TimeLimit)|PerJob|BadConstraints|Invalid|held", re.IGNORECASE)
CANCEL_PAUSE_S = 20
CANCEL_ATTEMPTS = 4320
# The event loop does not keep its tasks alive.
CANCELLATIONS: set[asyncio.Task[None]] = set()


@dataclass(frozen=True)
class Job:
    state: str
    node: str
    reason: str

    @property
    def is_active(self) -> bool:
        return self.state in ACTIVE

    @property
    def is_hopeless(self) -> bool:
        return self.state == "PENDING" and HOPELESS.search(self.reason) is not None


async def submit(user: str, options: list[str], env: dict[str, str]) -> str:
    """Returns the id of the job. Secrets are in the environment, which other users cannot read."""
    account = pwd.getpwnam(user)
    # This also finds a missing home or a full quota, of which the job could leave no message.
    await run("install", "--mode=600", "/dev/null", f"{account.pw_dir}/{LOG}", user=user)
    said = await run(
        "sbatch",
        "--parsable",
        f"--job-name={NAME}",
        f"--chdir={account.pw_dir}",
        f"--output={LOG}",
        "--nodes=1",
        "--no-requeue",
        "--export=ALL",
        # The limits of the hub's process are not meant for jobs.
        "--propagate=NONE",
        *options,
        SCRIPT,
        user=user,
        env={**env, "SHELL": account.pw_shell},
    )
    return said.strip().split(";")[0]


async def find(user: str, job_id: str) -> Job:
    """Raises CommandError if Slurm does not answer. With `--jobs`, a forgotten job would look the same."""
    said = await run("squeue", "--noheader", "--all", "--states=all", f"--name={NAME}", "--format=%i|%U|%T|%N|%r")
    for line in said.splitlines():
        found_id, owner, state, node, reason = line.split("|", 4)
        # Slurm 22.05 prints large ids as negative numbers.
        if found_id == job_id and int(owner) % 2**32 == uid_of(user):
            return Job(state, node, reason)
    return Job("UNKNOWN", "", "")


def uid_of(user: str) -> int:
    try:
        return pwd.getpwnam(user).pw_uid
    except KeyError:
        # The directory of users may be down.
        raise CommandError(f"the account {user} cannot be found") from None


async def cancel(user: str, job_id: str) -> None:
    """Slurm may have given the id to another job since, as after the loss of its state."""
    await run("scancel", f"--name={NAME}", f"--user={user}", job_id)


def cancel_later(user: str, job_id: str) -> None:
    """Keeps trying for a day, since the job would hold its processors and GPUs until its time is over."""

    async def repeat() -> None:
        for _ in range(CANCEL_ATTEMPTS):
            await asyncio.sleep(CANCEL_PAUSE_S)
            with contextlib.suppress(CommandError):
                return await cancel(user, job_id)

    task = asyncio.ensure_future(repeat())
    CANCELLATIONS.add(task)
    task.add_done_callback(CANCELLATIONS.discard)


async def address_of(node: str) -> str:
    found = re.search(r"\bNodeAddr=(\S+)", await run("scontrol", "show", "node", node))
    if not found:
        raise CommandError(f"Slurm has no address for {node}")
    return found[1]


async def last_output(user: str) -> str:
    """Reads the log as the user, who could have replaced it by a link to any file."""
    path = f"{pwd.getpwnam(user).pw_dir}/{LOG}"
    try:
        text = await run("tail", "--bytes=2000", "--", path, user=user, timeout_s=5)
    except CommandError as error:
        return str(error)
    return "\n".join(text.splitlines()[-10:]) or f"{path} is empty. The node may lack this home."
