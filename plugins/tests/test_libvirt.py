"""Runs the plug-in for libvirt against prepared answers of virsh, for what administrators do besides Muster."""

import json
import runpy
import unittest
from pathlib import Path
from typing import Any

PLUGIN = runpy.run_path(str(Path(__file__).parent.parent / "muster-provider-libvirt"))
SCOPE = "demo-1f3c09ab"
NAME = f"muster.{SCOPE}.web-1.0123456789ab"
STORED = json.dumps({"id": "original", "name": NAME, "tags": {}})
OWN = [f"{NAME}.{end}" for end in ("qcow2", "iso", "log", "log.0", "snapshot")]


def domain(name: str, disk: str) -> str:
    metadata = f'<metadata><machine xmlns="urn:muster:machine">{STORED}</machine></metadata>'
    devices = f'<devices><disk><source file="/pool/{disk}"/></disk></devices>'
    return f"<domain><name>{name}</name>{metadata}{devices}</domain>"


ANSWERS = {
    "list --all --uuid": "original clone",
    "dumpxml original": domain("renamed", f"{NAME}.snapshot"),
    "dumpxml clone": domain("backup", "backup.qcow2"),
    "vol-list default": "\n".join(f" {name} /pool/{name}" for name in [*OWN, f"{NAME}.qcow2.bak", "backup.qcow2"]),
}


class Plugin(unittest.TestCase):
    def open(self, id: str = "", **settings: str) -> Any:
        def virsh(*words: str) -> str:
            self.calls.append(words)
            return ANSWERS.get(" ".join(words), "")

        self.calls: list[tuple[str, ...]] = []
        libvirt = PLUGIN["Libvirt"]({"scope": SCOPE, "id": id, "settings": settings})
        libvirt.virsh = virsh
        return libvirt

    def test_a_clone_is_not_a_machine(self) -> None:
        self.assertEqual([listed["id"] for listed in self.open().list_machines()["machines"]], ["original"])
        self.assertRaises(PLUGIN["Refusal"], self.open("clone").destroy)

    def test_a_copy_of_a_disk_outlives_the_machine(self) -> None:
        self.open("original").destroy()
        self.assertEqual([words[-1] for words in self.calls if words[0] == "vol-delete"], OWN)

    def test_a_uri_names_no_program_and_no_file(self) -> None:
        for uri in ("qemu:///session", "qemu+ssh://me@host:22/system", "qemu+tls://[2001:db8::1]/system", "lab"):
            self.open(uri=uri)
        for uri in ("qemu+ext:///system?command=/bin/true", "qemu+ssh://host/system?command=x", "test:///etc/file"):
            self.assertRaises(PLUGIN["Refusal"], self.open, uri=uri)


if __name__ == "__main__":
    unittest.main()
