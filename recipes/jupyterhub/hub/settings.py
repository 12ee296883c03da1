"""Reads the variables of the recipe, and names the places that the hub's modules share."""

import json
from dataclasses import dataclass
from pathlib import Path
from typing import Any

STATE = Path("/var/lib/jupyterhub")
CERTIFICATES = STATE / "tls"


@dataclass(frozen=True)
class Settings:
    url: str
    address: str
    api_port: int
    session_hours: int
    partitions: list[str]
    max_cpus: int
    max_gpus: int
    max_hours: int
    wait_minutes: int


SETTINGS = Settings(**json.loads(Path("/etc/jupyterhub/settings.json").read_text()))


def write_atomically(path: Path, text: str) -> None:
    """Only root can enter the folder STATE, so its files need no mode."""
    if path.exists() and path.read_text() == text:
        return
    new = path.with_name(path.name + ".new")
    new.write_text(text)
    new.replace(path)


def read_json(path: Path) -> dict[str, Any]:
    """A file that a power cut has emptied counts as missing: the hub can create its content again."""
    try:
        return dict(json.loads(path.read_text()))
    except (FileNotFoundError, json.JSONDecodeError):
        return {}


def in_brackets(address: str) -> str:
    """Returns an address as it is written before a port."""
    return f"[{address}]" if ":" in address else address
