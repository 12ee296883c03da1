#!/usr/bin/python3 -B
"""Saves, loads and verifies the named volumes of all projects in $MUSTER_BACKUP_FOLDER.

`save` and `load` need a mount namespace of their own.

volumes.py save      copies them; the volumes of a project are of one moment, as after a power failure
volumes.py load      stops the containers, and replaces the content of the volumes that the backup has
volumes.py verify    fails unless each listed volume is there
"""

import json
import os
import re
import signal
import subprocess
import sys
import time
from pathlib import Path

from engine import PROJECT, STARTED, Json, act, containers, inspect, run, settings

RSYNC = ["rsync", "-aHAXS", "--numeric-ids", "--delete", "--modify-window=-1"]
FILES_HAVE_VANISHED = 24
ELSEWHERE = ("nfs", "cifs", "smb", "ceph", "glusterfs", "lustre", "fuse", "tmpfs")
MOUNTS = Path("/run/muster-compose/mounts")


def volumes_of(project: str) -> list[Json]:
    """Leaves out anonymous volumes, and those whose data is elsewhere, such as on an NFS server."""
    names = set(run("docker", "volume", "ls", "--quiet", f"--filter=label={PROJECT}={project}").split())
    for container in containers(project):
        names.update(mount["Name"] for mount in container["Mounts"] if mount["Type"] == "volume")
    named = inspect("volume", sorted(name for name in names if not re.fullmatch("[0-9a-f]{64}", name)))
    local = (volume for volume in named if volume["Driver"] == "local")
    return [volume for volume in local if not (volume["Options"] or {}).get("type", "").startswith(ELSEWHERE)]


def content_of(volume: Json) -> str:
    """Returns its folder. Docker mounts a volume on another folder or disk only while a container uses it."""
    options = volume["Options"] or {}
    if "device" not in options:
        return f"{volume['Mountpoint']}/"
    place = MOUNTS / volume["Name"]
    place.mkdir(parents=True, exist_ok=True)
    run("mount", "-t", options.get("type", "auto"), "-o", options.get("o", "defaults"), options["device"], str(place))
    return f"{place}/"


def save_project(project: str, volumes: list[Json], folder: Path) -> None:
    """Copies the volumes while the containers run, and pauses these only for what has changed meanwhile."""
    pairs = [(content_of(volume), str(folder / volume["Name"])) for volume in volumes]
    begun = int(time.time()) - 1
    for source, copy in pairs:
        run("sync", "--file-system", source)
        code = subprocess.run([*RSYNC, source, copy], check=False).returncode
        if code not in (0, FILES_HAVE_VANISHED):
            sys.exit(code)
        # A write to a mapped file changes its time only once after each flush.
        run("find", copy, "-type", "f", "-newermt", f"@{begun}", "-exec", "touch", "--date=@0", "{}", "+")

    running = [container for container in containers(project) if container["State"]["Status"] == "running"]
    try:
        act("pause", running)
        for source, copy in pairs:
            run(*RSYNC, source, copy)
    finally:
        act("unpause", [container for container in containers(project) if container["State"]["Paused"]])


def save(folder: Path) -> None:
    """Includes the projects that have left the file. Also lists how each volume is created."""
    signal.signal(signal.SIGTERM, lambda *_: sys.exit("the backup was stopped"))
    (folder / "volumes").mkdir()
    saved = {}
    for project in sorted({*settings()["projects"], *(record.name for record in STARTED.glob("*"))}):
        if volumes := volumes_of(project):
            save_project(project, volumes, folder / "volumes")
            saved[project] = [{key: volume[key] for key in ("Name", "Labels", "Options")} for volume in volumes]
    (folder / "projects.json").write_text(json.dumps(saved))


def listed(folder: Path) -> dict[str, list[Json]]:
    """Returns the volumes of each project in a backup, and fails if that is not complete."""
    saved: dict[str, list[Json]] = json.loads((folder / "projects.json").read_text())
    for volume in (volume for volumes in saved.values() for volume in volumes):
        if not (folder / "volumes" / volume["Name"]).is_dir():
            sys.exit(f"the backup lacks the volume {volume['Name']}")
    return saved


def load(folder: Path) -> None:
    """The reloads of the recipe start the containers again."""
    saved = listed(folder)
    for project in settings()["projects"]:
        act("stop", containers(project))
    STARTED.mkdir(exist_ok=True)
    for project, volumes in saved.items():
        (STARTED / project).touch()
        for volume in volumes:
            name, flags = volume["Name"], (("label", volume["Labels"]), ("opt", volume["Options"]))
            options = [f"--{flag}={key}={value}" for flag, pairs in flags for key, value in (pairs or {}).items()]
            run("docker", "volume", "create", *options, "--", name)
            run(*RSYNC, "--ignore-times", f"{folder / 'volumes' / name}/", content_of(inspect("volume", [name])[0]))


if __name__ == "__main__":
    match sys.argv[1:]:
        case ["save"]:
            save(Path(os.environ["MUSTER_BACKUP_FOLDER"]))
        case ["load"]:
            load(Path(os.environ["MUSTER_BACKUP_FOLDER"]))
        case ["verify"]:
            listed(Path(os.environ["MUSTER_BACKUP_FOLDER"]))
        case _:
            sys.exit(__doc__)
