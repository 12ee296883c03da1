"""Runs the plug-in for CloudSigma with Libcloud's driver against the local server.

Usage: test_cloudsigma.py CERTIFICATE KEY, with a certificate for localhost.
"""

import base64
import json
import subprocess
import sys
import tempfile
import threading
import unittest
from pathlib import Path
from typing import Any

from cloudsigma_server import LIBRARY_DRIVE, Account, ApiError, Json, serve

PLUGIN = Path(__file__).parent.parent / "muster-provider-cloudsigma"
CERTIFICATE, KEY = sys.argv[1:3]
SCOPE = "demo-1f3c09ab"
NAME = f"muster.{SCOPE}.web-1.0123456789ab"
TAGS = {"muster.scope": SCOPE, "a key that is longer than the API allows": "é"}


class Plugin(unittest.TestCase):
    def setUp(self) -> None:
        self.account = Account()
        folder = self.enterContext(tempfile.TemporaryDirectory())
        server = self.enterContext(serve(self.account, CERTIFICATE, KEY, Path(folder, "state")))
        threading.Thread(target=server.serve_forever, args=[0.01]).start()
        self.addCleanup(server.shutdown)
        self.settings = {"endpoint": f"https://localhost:{server.server_port}/api/2.0/"}

    def call(self, operation: str, **fields: Any) -> Json:
        credentials = {"email": "me@example.org", "password": "hush"}
        request = {"protocol": 1, "scope": SCOPE, "settings": self.settings, "credentials": credentials, **fields}
        words, variables = [sys.executable, str(PLUGIN), operation], {"SSL_CERT_FILE": CERTIFICATE}
        printed = subprocess.check_output(words, input=json.dumps(request).encode(), env=variables, timeout=120)
        return dict(json.loads(printed))

    def create(self, **settings: Any) -> Json:
        machine = {"name": NAME, "hostname": "web-1", "tags": TAGS, "user_data": "#!/bin/sh\necho é\n"}
        size = {"image": LIBRARY_DRIVE, "type": None, "cpus": 2.0, "memory_bytes": None}
        return self.call("create", machine={**machine, **size, "settings": self.settings | settings})

    def left(self) -> list[str]:
        return [item["name"] for kind in ("servers", "drives") for item in self.account.items[kind].values()]

    def test_a_server_gets_its_description_and_is_removed_with_its_own_drive_only(self) -> None:
        id = self.create(description={"mem": 1 << 29, "vnc_password": 1234, "pubkeys": ["k"]})["id"]
        server = self.account.items["servers"][id]
        self.assertEqual(
            [server[key] for key in ("cpu", "mem", "vnc_password", "pubkeys")], [4000, 1 << 29, "1234", ["k"]]
        )
        self.assertEqual(
            base64.b64decode(server["meta"][server["meta"]["base64_fields"]]).decode(), "#!/bin/sh\necho é\n"
        )
        self.account.read(server)
        server["name"] = "renamed"
        data = self.account.add_drive("drives", "data")
        server["drives"].append({"drive": {"uuid": data["uuid"]}})
        [listed] = self.call("list")["machines"]
        self.assertEqual([listed[key] for key in ("id", "name", "state", "tags")], [id, NAME, "running", TAGS])
        self.assertEqual(listed["public_address"], "192.0.2.2")

        self.assertEqual(self.call("list", scope="other-00000000")["machines"], [])
        self.assertIn("another cluster", self.call("destroy", id=id, scope="other-00000000")["error"]["message"])
        self.assertIn("another cluster", self.call("destroy", id=data["uuid"])["error"]["message"])
        self.assertEqual([self.call("destroy", id=id), self.call("destroy", id=id)], [{}, {}])
        self.assertEqual(self.left(), ["data"])

    def test_a_clone_of_a_server_is_not_a_machine(self) -> None:
        id = self.create()["id"]
        drives = [{"drive": self.account.add_drive("drives", NAME)["uuid"]}]
        clone = self.account.add_server({**self.account.items["servers"][id], "name": "backup", "drives": drives})
        self.assertEqual([listed["id"] for listed in self.call("list")["machines"]], [id])
        self.assertIn("another cluster", self.call("destroy", id=clone["uuid"])["error"]["message"])

    def test_the_drive_of_a_refused_server_is_listed_as_unfinished_behind_a_full_page(self) -> None:
        for number in range(25):
            self.account.add_drive("drives", f"other-{number}")
        error = self.create(description={"mem": 1})["error"]
        self.assertEqual((error["message"], error["unchanged"]), ("CloudSigma: mem is too small", False))
        [listed] = self.call("list", scope=None)["machines"]
        self.assertEqual((listed["name"], listed["state"]), (NAME, "unfinished"))
        self.assertEqual(self.call("destroy", id=listed["id"]), {})
        self.assertEqual(len(self.left()), 25)

    def test_a_server_that_did_not_start_can_be_started(self) -> None:
        self.account.failures["POST .*/servers/.*/action"] = ApiError(503, "backend", "try again")
        self.assertEqual(self.create()["error"]["kind"], "temporary")
        [listed] = self.call("list")["machines"]
        self.assertEqual(listed["state"], "stopped")
        self.assertEqual(self.call("start", id=listed["id"]), {})
        self.assertEqual(self.call("destroy", id=listed["id"]), {})
        self.assertEqual(self.left(), [])

    def test_failures_are_errors_and_no_empty_list(self) -> None:
        wrong = {"email": "me@example.org", "password": "wrong"}
        self.assertIn("refuses the credentials", self.call("list", credentials=wrong)["error"]["message"])
        self.assertIn("no credentials", self.call("list", credentials={})["error"]["message"])
        self.account.failures["GET .*/servers/detail"] = ApiError(500, "database", "it is down")
        self.assertEqual(self.call("list")["error"]["kind"], "temporary")
        error = self.create(libdrive_id=LIBRARY_DRIVE.replace("1", "9"))["error"]
        self.assertTrue(error["unchanged"] and "has no drive" in error["message"], error)
        self.assertIn("no setting `libdrive`", self.create(libdrive="x")["error"]["message"])
        self.assertEqual(self.left(), [])


if __name__ == "__main__":
    unittest.main(argv=sys.argv[:1])
