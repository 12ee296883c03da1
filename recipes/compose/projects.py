#!/usr/bin/python3 -B
"""Starts, checks and stops the containers of Compose projects.

projects.py up NAME      brings the containers in line with the files, and waits until they work
projects.py stop NAME    stops them
projects.py check        fails if a container of any project is missing, stopped or unhealthy
"""

import hashlib
import ipaddress
import os
import re
import subprocess
import sys
import time
from pathlib import Path

import yaml  # type: ignore[import-untyped, unused-ignore]
from engine import Json, act, containers, run, settings

# It has the Compose files as they are applied, which may contain secrets.
APPLIED = Path("/run/muster-compose")
PORT = re.compile(r"(?:(?:\[?(?P<host_ip>.*?)\]?:)?(?P<published>[\d-]*):)?(?P<target>[\d-]+)(?:/(?P<protocol>\w+))?")


def confine(port: Json | str | int, listed: list[int]) -> str:
    """Puts a published port on the loopback address, unless the filter of the node knows it."""
    if not isinstance(port, dict):
        found = PORT.fullmatch(str(port))
        if found is None:
            sys.exit(f"the published port `{port}` is not understood")
        port = found.groupdict()
    address, published = port.get("host_ip") or "", str(port.get("published") or "")
    if published not in map(str, listed) and not (address and ipaddress.ip_address(address).is_loopback):
        print(f"port {published or port['target']} listens only on 127.0.0.1, since the variable `ports` does not list it")
        address = "127.0.0.1"
    place = "" if not address else f"[{address}]:" if ":" in address else f"{address}:"
    return f"{place}{published}:{port['target']}/{port.get('protocol') or 'tcp'}"


def fingerprint(paths: list[Path]) -> str:
    """Changes if a file at or below these paths is written."""
    digest = hashlib.sha256()
    for path in paths:
        below = (Path(folder, name) for folder, _, names in os.walk(path) for name in names)
        for file in sorted([path] if path.is_file() else below):
            try:
                digest.update(os.fsencode(file) + b" %d\n" % file.lstat().st_mtime_ns)
            except FileNotFoundError:
                continue
    return digest.hexdigest()


def mounted_files(service: Json, folder: str) -> list[Path]:
    """Returns the parts of the project's folder that a service mounts. It keeps seeing a file that was replaced."""
    mounts = service.get("volumes", [])
    sources = (mount.get("source", "") if isinstance(mount, dict) else mount.split(":")[0] for mount in mounts)
    return [Path(source) for source in sources if Path(source).is_relative_to(folder)]


def jobs(services: Json) -> set[str]:
    """Returns the services that are meant to end, such as migrations."""
    found = {name for name, service in services.items() if service.get("restart") == "no"}
    for service in services.values():
        needed = service.get("depends_on", {})
        for name, need in needed.items() if isinstance(needed, dict) else []:
            if need.get("condition") == "service_completed_successfully":
                found.add(name)
    return found


def prepare(name: str, folder: str, ports: list[int]) -> Json:
    """Returns the user's files as one, with what the recipe adds."""
    project: Json = yaml.safe_load(run("docker-compose", f"--project-name={name}", "config", folder=folder))
    ending = jobs(project["services"])
    for key, service in project["services"].items():
        # The unit starts them at a boot. With `always`, Docker would also start those of a project that has left.
        if service.get("restart", "always") == "always":
            service["restart"] = "no" if key in ending else "unless-stopped"
        if "ports" in service:
            service["ports"] = [confine(port, ports) for port in service["ports"]]
        if mounted := mounted_files(service, folder):
            service.setdefault("labels", {})["muster.files"] = fingerprint(mounted)
    return project


def problem(container: Json, is_job: bool) -> str | None:
    """Returns why a container does not do its work."""
    state = container["State"]
    health = state.get("Health") or {}
    if state["Status"] == "exited":
        return None if is_job and state["ExitCode"] == 0 else f"has ended with the exit code {state['ExitCode']}"
    if state["Status"] != "running":
        return f"is {state['Status']}"
    # After the pause for a backup, Docker reports `unhealthy` without a failed check.
    if health.get("Status") == "starting" or (health.get("Status") == "unhealthy" and health["FailingStreak"]):
        return f"is {health['Status']}"
    return None


def problems(name: str, project: Json) -> dict[str, str]:
    """Returns them by the names of the containers, or of the services that have none."""
    services, present = project["services"], containers(name)
    ending, found = jobs(services), {}
    for key, service in services.items():
        own = [container for container in present if container["Config"]["Labels"]["com.docker.compose.service"] == key]
        is_optional = service.get("profiles") or 0 in (service.get("scale"), service.get("deploy", {}).get("replicas"))
        if not own and not is_optional and key not in ending:
            found[key] = "has no container"
        for container in own:
            if cause := problem(container, key in ending):
                found[container["Name"].lstrip("/")] = cause
    return found


def up(name: str) -> None:
    """Does nothing if the same files were applied since the boot and work, so that jobs do not run twice."""
    known = settings()
    folder, file, stamp = known["projects"][name], APPLIED / f"{name}.yaml", APPLIED / f"{name}.applied"
    if not Path(folder).is_dir():
        sys.exit(f"{folder} does not exist; put the Compose file there with `files`")
    project = prepare(name, folder, known["ports"])
    text = yaml.safe_dump(project)
    wanted = hashlib.sha256(text.encode()).hexdigest() + fingerprint([Path(folder)])
    if stamp.exists() and stamp.read_text() == wanted and not problems(name, project):
        return

    APPLIED.mkdir(mode=0o700, exist_ok=True)
    stamp.unlink(missing_ok=True)
    file.write_text(text)
    present = containers(name)
    act("unpause", [container for container in present if container["State"]["Paused"]])
    act("stop", [container for container in present if problem(container, False) == "is unhealthy"])
    options = [f"--project-name={name}", f"--project-directory={folder}", f"--file={file}"]
    print(run("docker-compose", *options, "up", "--detach", "--build", "--remove-orphans", folder=folder), end="")

    # Docker ends the state `starting` by itself, and the step has a time limit.
    while (found := problems(name, project)) and set(found.values()) == {"is starting"}:
        time.sleep(0.5)
    for container in found:
        subprocess.run(["docker", "logs", "--tail=10", container], check=False)
    report(name, found)
    stamp.write_text(wanted)


def report(name: str, found: dict[str, str]) -> None:
    """Ends the program if there are problems."""
    if found:
        sys.exit(f"{name}: " + "; ".join(f"{container} {cause}" for container, cause in found.items()))


def check() -> None:
    """Compares the containers with the files that were last applied."""
    for name in settings()["projects"]:
        file = APPLIED / f"{name}.yaml"
        if not file.exists():
            sys.exit(f"{name} has not been started; see `journalctl -u compose-{name}`")
        report(name, problems(name, yaml.safe_load(file.read_text())))


def stop(name: str) -> None:
    """Needs no file of the project, since these may have left."""
    act("stop", containers(name))
    for file in APPLIED.glob(f"{name}.*"):
        file.unlink()


if __name__ == "__main__":
    match sys.argv[1:]:
        case ["up", chosen]:
            up(chosen)
        case ["stop", chosen]:
            stop(chosen)
        case ["check"]:
            check()
        case _:
            sys.exit(__doc__)
