"""Reads the settings of the recipe, and asks Docker about the containers of its projects."""

import json
import subprocess
import sys
from pathlib import Path
from typing import Any

Json = dict[str, Any]

PROJECT = "com.docker.compose.project"
# It has a file for each project that has ever been started here. That file lists the mounted folders that hold data.
STARTED = Path("/var/lib/docker/muster-compose")


def settings() -> Json:
    """Returns `projects`, with the folder for each name, and `ports`."""
    found: Json = json.loads(Path("/etc/muster-compose.json").read_text())
    return found


def run(*words: str, folder: str = "/") -> str:
    """Returns the output of a program. If that fails, it has said why."""
    finished = subprocess.run(words, cwd=folder, stdout=subprocess.PIPE, text=True, check=False)
    if finished.returncode != 0:
        print(finished.stdout, end="", file=sys.stderr)
        sys.exit(finished.returncode)
    return finished.stdout


def inspect(kind: str, names: list[str]) -> list[Json]:
    """Describes these containers or volumes."""
    found: list[Json] = json.loads(run("docker", kind, "inspect", "--", *names)) if names else []
    return found


def containers(project: str) -> list[Json]:
    """Leaves out those of `docker-compose run`."""
    filters = [f"--filter=label={PROJECT}={project}", "--filter=label=com.docker.compose.oneoff=False"]
    return inspect("container", run("docker", "ps", "--all", "--quiet", *filters).split())


def act(verb: str, chosen: list[Json]) -> None:
    """Stops, pauses or resumes these containers."""
    if chosen:
        run("docker", verb, *(container["Id"] for container in chosen))
