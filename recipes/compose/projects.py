#!/usr/bin/python3 -B
"""Starts, checks and stops the containers of Compose projects.

projects.py up NAME      brings the containers in line with the files, and waits until they work
projects.py start NAME   does the same, unless that has succeeded since the last stop; so jobs do not run twice
projects.py stop NAME    stops them
projects.py check        fails if a container of any project is missing, stopped or unhealthy
"""

import hashlib
import ipaddress
import json
import os
import re
import subprocess
import sys
import time
from pathlib import Path

import yaml  # type: ignore[import-untyped, unused-ignore]
from engine import PROJECT, STARTED, Json, act, containers, inspect, run, settings

# It has the Compose files as they are applied, which may contain secrets.
APPLIED = Path("/run/muster-compose")
UNFINISHED = "is a job that has not ended"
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
        print(f"port {published or port['target']} listens only on 127.0.0.1, since `ports` does not list it")
        address = "127.0.0.1"
    place = "" if not address else f"[{address}]:" if ":" in address else f"{address}:"
    return f"{place}{published}:{port['target']}/{port.get('protocol') or 'tcp'}"


def files_at(path: Path) -> list[Path]:
    """Returns the files at or below a path."""
    below = (Path(folder, name) for folder, _, names in os.walk(path) for name in names)
    return [path] if path.is_file() else sorted(below)


def fingerprint(paths: list[Path]) -> str:
    """Changes if a file at or below these paths is written."""
    digest = hashlib.sha256()
    for file in (file for path in paths for file in files_at(path)):
        try:
            digest.update(os.fsencode(file) + b" %d\n" % file.lstat().st_mtime_ns)
        except FileNotFoundError:
            continue
    return digest.hexdigest()


def mounted_paths(project: Json, service: Json, folder: str) -> list[Path]:
    """Returns the parts of the project's folder that a service mounts. It keeps seeing a file that was replaced."""
    mounts = service.get("volumes", [])
    sources = [mount.get("source", "") if isinstance(mount, dict) else mount.split(":")[0] for mount in mounts]
    for kind in ("secrets", "configs"):
        names = (entry["source"] if isinstance(entry, dict) else entry for entry in service.get(kind, []))
        sources.extend(project.get(kind, {}).get(name, {}).get("file", "") for name in names)
    return [Path(source) for source in sources if Path(source).is_relative_to(folder)]


def folders_of_data(name: str, mounted: list[Path]) -> set[Path]:
    """Returns the mounted folders that once had no file. Containers fill them, which is no reason for a restart."""
    record = STARTED / name
    known = set(map(Path, record.read_text().splitlines())) if record.exists() else set()
    known.update(path for path in mounted if path not in known and not files_at(path))
    STARTED.mkdir(exist_ok=True)
    record.write_text("".join(f"{path}\n" for path in sorted(known)))
    return {path for path in known if not path.is_file()}


def jobs(services: Json) -> set[str]:
    """Returns the services that are meant to end, such as migrations."""
    serves = {name for name, service in services.items() if service.get("ports") or service.get("healthcheck")}
    found = {name for name, service in services.items() if service.get("restart") == "no"} - serves
    for service in services.values():
        needed = service.get("depends_on", {})
        for name, need in needed.items() if isinstance(needed, dict) else []:
            if need.get("condition") == "service_completed_successfully":
                found.add(name)
    return found


def refuse_other_names(name: str, folder: str) -> None:
    """Under a second name, a second copy of the application would use the same mounted data."""
    started = run("docker", "ps", "--all", "--quiet", f"--filter=label={PROJECT}.working_dir={folder}").split()
    names = {container["Config"]["Labels"][PROJECT] for container in inspect("container", started)}
    for pattern, key in ((".env", r"(?:export )?COMPOSE_PROJECT_NAME *="), ("*compose*.y*ml", "name:")):
        for file in Path(folder).glob(pattern):
            names.update(re.findall(rf"""^{key} *["']?([^\s"']+)""", file.read_text(errors="replace"), re.MULTILINE))
    if others := sorted(names - {name}):
        sys.exit(f"the project in {folder} has the name {others[0]}; give its folder that name")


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
        mounted = mounted_paths(project, service, folder)
        if watched := sorted(set(mounted) - folders_of_data(name, mounted)):
            service.setdefault("labels", {})["muster.files"] = fingerprint(watched)
    return project


def problem(container: Json, is_job: bool) -> str | None:
    """Returns why a container does not do its work."""
    state = container["State"]
    health = state.get("Health") or {}
    if state["Status"] == "exited":
        return None if is_job and state["ExitCode"] == 0 else f"has ended with the exit code {state['ExitCode']}"
    if state["Status"] != "running":
        return f"is {state['Status']}"
    if is_job:
        return UNFINISHED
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
    """Fails with the last lines of the containers that do not work."""
    known = settings()
    folder, file, stamp = known["projects"][name], APPLIED / f"{name}.json", APPLIED / f"{name}.started"
    if not Path(folder).is_dir():
        sys.exit(f"{folder} does not exist; put the Compose file there with `files`")
    refuse_other_names(name, folder)
    project = prepare(name, folder, known["ports"])

    APPLIED.mkdir(mode=0o700, exist_ok=True)
    stamp.unlink(missing_ok=True)
    # Versions of Compose differ in which texts of YAML they take for numbers.
    file.write_text(json.dumps(project, ensure_ascii=False, default=str))
    present = containers(name)
    act("unpause", [container for container in present if container["State"]["Paused"]])
    act("stop", [container for container in present if problem(container, False) == "is unhealthy"])
    options = [f"--project-name={name}", f"--project-directory={folder}", f"--file={file}"]
    print(run("docker-compose", *options, "up", "--detach", "--build", "--remove-orphans", folder=folder), end="")

    # The step has a time limit.
    shown: dict[str, str] = {}
    while (found := problems(name, project)) and set(found.values()) <= {"is starting", UNFINISHED}:
        if found != shown:
            print(f"waiting: {describe(found)}", flush=True)
        shown = found
        time.sleep(0.5)
    for container in found:
        subprocess.run(["docker", "logs", "--tail=10", container], check=False)
    report(name, found)
    stamp.touch()


def describe(found: dict[str, str]) -> str:
    """Puts the problems into one line."""
    return "; ".join(f"{container} {cause}" for container, cause in found.items())


def report(name: str, found: dict[str, str]) -> None:
    """Ends the program if there are problems."""
    if found:
        sys.exit(f"{name}: {describe(found)}")


def check() -> None:
    """Compares the containers with the files that were last applied."""
    for name in settings()["projects"]:
        file = APPLIED / f"{name}.json"
        if not file.exists():
            sys.exit(f"{name} has not been started; see `journalctl -u compose-{name}`")
        report(name, problems(name, json.loads(file.read_text())))


def stop(name: str) -> None:
    """Needs no file of the project, since these may have left."""
    act("stop", containers(name))
    for file in APPLIED.glob(f"{name}.*"):
        file.unlink()


if __name__ == "__main__":
    match sys.argv[1:]:
        case ["up", chosen]:
            up(chosen)
        case ["start", chosen]:
            if not (APPLIED / f"{chosen}.started").exists():
                up(chosen)
        case ["stop", chosen]:
            stop(chosen)
        case ["check"]:
            check()
        case _:
            sys.exit(__doc__)
