#!/usr/bin/python3 -B
"""Saves, loads and verifies the named volumes of all projects in $MUSTER_BACKUP_FOLDER.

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

from engine import PROJECT, Json, act, containers, inspect, run, settings

RSYNC = ["rsync", "-aHAXS", "--numeric-ids", "--delete", "--modify-window=-1"]
FILES_HAVE_VANISHED = 24


def volumes_of(project: str) -> list[Json]:
    """Leaves out anonymous volumes, and those whose data is elsewhere, such as on an NFS server."""
    names = set(run("docker", "volume", "ls", "--quiet", f"--filter=label={PROJECT}={project}").split())
    for container in containers(project):
        names.update(mount["Name"] for mount in container["Mounts"] if mount["Type"] == "volume")
    named = inspect("volume", sorted(name for name in names if not re.fullmatch("[0-9a-f]{64}", name)))
    return [volume for volume in named if volume["Driver"] == "local" and not volume["Options"]]


def save_project(project: str, volumes: list[Json], folder: Path) -> None:
    """Copies the volumes while the containers run, and pauses these only for what has changed meanwhile."""
    pairs = [(f"{volume['Mountpoint']}/", str(folder / volume["Name"])) for volume in volumes]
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
    """Also lists the volumes with their labels, by which Compose knows its own."""
    signal.signal(signal.SIGTERM, lambda *_: sys.exit("the backup was stopped"))
    (folder / "volumes").mkdir()
    labels = {}
    for project in settings()["projects"]:
        if volumes := volumes_of(project):
            save_project(project, volumes, folder / "volumes")
            labels.update({volume["Name"]: volume["Labels"] or {} for volume in volumes})
    (folder / "labels.json").write_text(json.dumps(labels))


def listed(folder: Path) -> Json:
    """Returns the labels of each volume of a backup, and fails if that is not complete."""
    labels: Json = json.loads((folder / "labels.json").read_text())
    for name in labels:
        if not (folder / "volumes" / name).is_dir():
            sys.exit(f"the backup lacks the volume {name}")
    return labels


def load(folder: Path) -> None:
    """The reloads of the recipe start the containers again."""
    saved = listed(folder)
    for project in settings()["projects"]:
        act("stop", containers(project))
    for name, labels in saved.items():
        run("docker", "volume", "create", *(f"--label={key}={value}" for key, value in labels.items()), "--", name)
        run(*RSYNC, "--ignore-times", f"{folder / 'volumes' / name}/", inspect("volume", [name])[0]["Mountpoint"])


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
