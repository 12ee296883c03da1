#!/usr/bin/python3
"""Usage: muster-usage [CERTIFICATE_PATTERN...]

Writes metrics of containers, services, tasks and certificates to a file that the node's exporter serves."""

import functools
import glob
import http.client
import json
import os
import socket
import ssl
import subprocess
import sys
import time
from collections import defaultdict
from collections.abc import Callable
from pathlib import Path
from typing import Any

OUTPUT = Path("/var/lib/prometheus/node-exporter/muster.prom")
INTERVAL_S = 10
# Any user can start processes with the variables below.
SERIES_MAX = 2000
LABEL_LENGTH_MAX = 200
KINDS = {b"MUSTER_SERVICE": "service", b"MUSTER_TASK_ID": "task"}
# Each socket with a file that shows that it may be used: a connection would start a Docker that was stopped.
ENGINES = {"/run/docker.sock": "/run/docker.pid", "/run/podman/podman.sock": "/run/podman/podman.sock"}
FAILURES = (OSError, ValueError, KeyError, http.client.HTTPException, subprocess.SubprocessError)


class Metrics:
    def __init__(self) -> None:
        self.series: defaultdict[str, defaultdict[str, float]] = defaultdict(lambda: defaultdict(float))
        self.errors = 0

    def add(self, metric: str, value: float, labels: dict[str, str]) -> None:
        """Values with the same labels are summed."""
        key = ",".join(f'{name}="{escaped(text)}"' for name, text in labels.items())
        if key in self.series[metric] or len(self.series[metric]) < SERIES_MAX:
            self.series[metric][key] += value
        else:
            self.errors += 1

    def collect(self, source: Callable[..., None], *arguments: str) -> None:
        """A source that fails is counted, and does not hide the others."""
        try:
            source(self, *arguments)
        except FAILURES as error:
            print(f"cannot read {source.__name__} {' '.join(arguments)}: {error!r}", file=sys.stderr)
            self.errors += 1

    def text(self) -> str:
        lines = ["# TYPE muster_usage_errors gauge", f"muster_usage_errors {self.errors}"]
        for metric, values in self.series.items():
            lines.append(f"# TYPE muster_{metric} {'counter' if metric.endswith('_total') else 'gauge'}")
            lines.extend(f"muster_{metric}{{{key}}} {value}" for key, value in values.items())
        return "\n".join(lines) + "\n"


def escaped(text: str) -> str:
    return text[:LABEL_LENGTH_MAX].replace("\\", "\\\\").replace('"', '\\"').replace("\n", "\\n")


def ask_engine(engine: str, path: str) -> Any:
    """None if the container has gone meanwhile."""
    with socket.socket(socket.AF_UNIX) as stream:
        stream.settimeout(INTERVAL_S)
        stream.connect(engine)
        connection = http.client.HTTPConnection("localhost")
        connection.sock = stream
        connection.request("GET", path)
        with connection.getresponse() as response:
            if response.status not in (200, 404):
                raise http.client.HTTPException(f"{path} has the status {response.status}")
            return json.loads(response.read() or "null") if response.status == 200 else None


def containers(metrics: Metrics, engine: str) -> None:
    for listed in ask_engine(engine, "/containers/json") or []:
        metrics.collect(container, engine, listed["Id"])


def container(metrics: Metrics, engine: str, identifier: str) -> None:
    settings = ask_engine(engine, f"/containers/{identifier}/json")
    stats = ask_engine(engine, f"/containers/{identifier}/stats?stream=false&one-shot=true")
    if not settings or not stats:
        return
    service = (settings["Config"].get("Labels") or {}).get("com.docker.swarm.service.name", "")
    labels = {"name": settings["Name"].lstrip("/"), "image": settings["Config"]["Image"], "swarm_service": service}
    metrics.add("container_cpu_seconds_total", stats["cpu_stats"]["cpu_usage"]["total_usage"] / 1e9, labels)
    # As in `docker stats`, without the cache that the kernel can drop. It is missing without a memory controller.
    if "usage" in (memory := stats["memory_stats"]):
        details = memory.get("stats") or {}
        cache = details.get("total_inactive_file", details.get("inactive_file", 0))
        metrics.add("container_memory_bytes", max(memory["usage"] - cache, 0), labels)
    if limit := settings["HostConfig"].get("Memory"):
        metrics.add("container_memory_limit_bytes", limit, labels)
    if limit := settings["HostConfig"].get("NanoCpus"):
        metrics.add("container_cpu_limit", limit / 1e9, labels)
    for card in (stats.get("networks") or {}).values():
        metrics.add("container_received_bytes_total", card["rx_bytes"], labels)
        metrics.add("container_sent_bytes_total", card["tx_bytes"], labels)


def processes(metrics: Metrics) -> None:
    """A process belongs to the service or task in its environment, or else to that of its parent."""
    found: dict[str, tuple[list[bytes], dict[str, str]]] = {}
    for pid in filter(str.isdigit, os.listdir("/proc")):
        try:
            fields = Path(f"/proc/{pid}/stat").read_bytes().rpartition(b")")[2].split()
            variables = [entry.partition(b"=") for entry in Path(f"/proc/{pid}/environ").read_bytes().split(b"\0")]
        except OSError:
            continue
        found[pid] = fields, {KINDS[key]: value.decode(errors="replace") for key, _, value in variables if key in KINDS}
    for fields, own in found.values():
        owners, parent, seen = own, fields[1].decode(), set()
        while not owners and parent in found and parent not in seen:
            seen.add(parent)
            owners, parent = found[parent][1], found[parent][0][1].decode()
        # See proc(5): the times of the process and of its ended children, and its resident pages.
        ticks, pages = sum(map(int, fields[11:15])), int(fields[21])
        for kind, name in owners.items():
            metrics.add(f"{kind}_cpu_seconds_total", ticks / os.sysconf("SC_CLK_TCK"), {kind: name})
            metrics.add(f"{kind}_memory_bytes", pages * os.sysconf("SC_PAGE_SIZE"), {kind: name})


def document(path: str) -> Any:
    return json.loads(Path(path).read_bytes()) if os.path.exists(path) else {}


def services(metrics: Metrics) -> None:
    for name, is_ready in document("/run/muster-services/ready.json").items():
        metrics.add("service_ready", int(is_ready), {"service": name})


def certificates(metrics: Metrics) -> None:
    folders = document("/var/lib/muster/certificates.json").get("folders", [])
    patterns = [f"{glob.escape(folder)}/cert.pem" for folder in folders] + sys.argv[1:]
    # Caddy keeps the certificates of names that it no longer serves.
    caddyfile = Path("/etc/caddy/Caddyfile")
    if caddyfile.exists() and "issuer acme" in (settings := caddyfile.read_text()):
        hosts = [
            line.split()[0].removeprefix("https://") for line in settings.splitlines() if line.startswith("https://")
        ]
        patterns += [f"/var/lib/caddy/.local/share/caddy/certificates/*/{host}/*.crt" for host in hosts if host]
    for path in {path for pattern in patterns for path in glob.glob(pattern)}:
        metrics.collect(certificate, path)


def certificate(metrics: Metrics, path: str) -> None:
    start, end = validity(Path(path).read_bytes())
    metrics.add("certificate_start_timestamp_seconds", start, {"path": path})
    metrics.add("certificate_end_timestamp_seconds", end, {"path": path})


@functools.lru_cache(maxsize=256)
def validity(pem: bytes) -> list[int]:
    dates = subprocess.run(["openssl", "x509", "-noout", "-dates"], input=pem, capture_output=True, check=True).stdout
    return [ssl.cert_time_to_seconds(line.partition("=")[2]) for line in dates.decode().splitlines()]


def main() -> None:
    OUTPUT.parent.mkdir(parents=True, exist_ok=True)
    while True:
        metrics = Metrics()
        for engine, marker in ENGINES.items():
            if os.path.exists(marker):
                metrics.collect(containers, engine)
        for source in (processes, services, certificates):
            metrics.collect(source)
        unfinished = OUTPUT.with_suffix(".new")
        unfinished.write_text(metrics.text(), encoding="utf-8", errors="replace")
        unfinished.replace(OUTPUT)
        time.sleep(INTERVAL_S)


if __name__ == "__main__":
    main()
