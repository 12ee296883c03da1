"""A server with the parts of CloudSigma's API 2.0 that the plug-in uses, written from its documentation.

Usage: cloudsigma_server.py CERTIFICATE KEY STATE. It prints its port, and keeps all servers and drives in the file
STATE. Transitions end when their resource has been read once more.
"""

import base64
import json
import os
import re
import ssl
import sys
import threading
import uuid
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any
from urllib.parse import parse_qsl, urlsplit

Json = dict[str, Any]

LOGIN = "Basic " + base64.b64encode(b"me@example.org:hush").decode()
LIBRARY_DRIVE = "11111111-2222-3333-4444-555555555555"
NEXT_STATUS = {"cloning_dst": "unmounted", "starting": "running", "stopping": "stopped"}
PAGE = 20


class ApiError(Exception):
    def __init__(self, status: int, kind: str, message: str) -> None:
        super().__init__(message)
        self.status, self.body = status, [{"error_type": kind, "error_message": message, "error_point": None}]


def require(condition: object, message: str, status: int = 400, kind: str = "validation") -> None:
    if not condition:
        raise ApiError(status, kind, message)


class Account:
    def __init__(self) -> None:
        self.items: dict[str, dict[str, Json]] = {"servers": {}, "drives": {}, "libdrives": {}}
        self.add_drive("libdrives", "Debian 12", LIBRARY_DRIVE)
        self.starts = 0
        self.failures: dict[str, ApiError] = {}
        """The next request whose method and path match a pattern fails."""

    def add_drive(self, kind: str, name: str, id: str | None = None) -> Json:
        drive = {"name": name, "size": 10 << 30, "media": "disk", "status": "unmounted", "meta": {}, "mounted_on": []}
        drive["uuid"] = id = id or str(uuid.uuid4())
        self.items[kind][id] = drive
        return drive

    def read(self, item: Json) -> Json:
        shown: Json = json.loads(json.dumps(item))
        item["status"] = NEXT_STATUS.get(item["status"], item["status"])
        for nic in item.get("nics", []):
            # From the network for documentation. Each start gives another address.
            ip = {"uuid": f"192.0.2.{item.get('start', 0) % 250 + 1}"}
            nic["runtime"] = {"ip_v4": ip, "ip_v6": None} if item["status"] == "running" else None
        return shown

    def add_server(self, wanted: Json) -> Json:
        for key in ("name", "cpu", "mem", "vnc_password"):
            require(wanted.get(key), f"{key} is required")
        require(wanted["mem"] >= 256 << 20, "mem is too small")
        meta = wanted.get("meta", {})
        require(all(len(key) <= 32 and isinstance(value, str) for key, value in meta.items()), "meta is invalid")
        drives = [self.items["drives"].get(item["drive"], {}) for item in wanted["drives"]]
        require(all(drive.get("status") == "unmounted" for drive in drives), "a drive cannot be attached")
        server = {**wanted, "uuid": str(uuid.uuid4()), "status": "stopped", "meta": meta, "runtime": None}
        server["drives"] = [{**item, "drive": {"uuid": item["drive"]}} for item in wanted["drives"]]
        server["nics"] = [{"ip_v6_conf": None, "runtime": None, **nic} for nic in wanted.get("nics", [])]
        for drive in drives:
            drive.update(status="mounted", mounted_on=[{"uuid": server["uuid"]}])
        self.items["servers"][server["uuid"]] = server
        return server

    def act(self, item: Json, action: str, body: Json) -> Json:
        if action == "clone":
            clone = self.add_drive("drives", body["name"])
            clone["status"] = "cloning_dst"
            return {"objects": [clone]}
        before, after = {"start": ("stopped", "starting"), "stop": ("running", "stopping")}[action]
        require(item["status"] == before, f"cannot {action} a server that is {item['status']}", 403, "permission")
        self.starts += 1
        item.update(status=after, start=self.starts)
        return {"action": action, "result": "success", "uuid": item["uuid"]}

    def delete(self, kind: str, item: Json, recurse: str | None) -> None:
        require(item["status"] in ("stopped", "unmounted"), f"it is {item['status']}", 403, "permission")
        del self.items[kind][item["uuid"]]
        for attached in item.get("drives", []):
            self.items["drives"][attached["drive"]["uuid"]].update(status="unmounted", mounted_on=[])
            if recurse in ("all_drives", "disks"):
                del self.items["drives"][attached["drive"]["uuid"]]

    def answer(self, method: str, path: str, query: dict[str, str], body: Json) -> tuple[int, Any]:
        for pattern in self.failures:
            if re.search(pattern, f"{method} {path}"):
                raise self.failures.pop(pattern)
        match method, path.removeprefix("/api/2.0/").removesuffix("/").split("/"):
            case "GET", ["profile"]:
                return 200, {"uuid": "6a1c0000-0000-4000-8000-000000000001", "email": "me@example.org"}
            case "GET", [kind, "detail"]:
                found, limit = [self.read(item) for item in self.items[kind].values()], int(query.get("limit", PAGE))
                meta = {"limit": limit, "offset": 0, "total_count": len(found)}
                return 200, {"meta": meta, "objects": found[: limit or None]}
            case "POST", ["servers"]:
                return 201, {"objects": [self.add_server(wanted) for wanted in body["objects"]]}
            case _, [kind, id, *_] if id not in self.items[kind]:
                raise ApiError(404, "notexist", f"Object with uuid {id} does not exist")
            case "GET", [kind, id]:
                return 200, self.read(self.items[kind][id])
            case "POST", [kind, id, "action"]:
                return 202, self.act(self.items[kind][id], query["do"], body)
            case "DELETE", [kind, id]:
                self.delete(kind, self.items[kind][id], query.get("recurse"))
                return 204, None
        raise ApiError(405, "validation", f"{method} {path} is not part of this server")


def serve(account: Account, certificate: str, key: str, state: Path) -> ThreadingHTTPServer:
    lock = threading.Lock()

    def save() -> None:
        state.with_suffix(".new").write_text(json.dumps(account.items))
        os.replace(state.with_suffix(".new"), state)

    class Handler(BaseHTTPRequestHandler):
        def respond(self) -> None:
            url, sent = urlsplit(self.path), self.rfile.read(int(self.headers.get("Content-Length", 0)))
            with lock:
                try:
                    require(self.headers["Authorization"] == LOGIN, "wrong credentials", 401, "permission")
                    body = json.loads(sent or "null") or {}
                    status, answer = account.answer(self.command, url.path, dict(parse_qsl(url.query)), body)
                except ApiError as error:
                    status, answer = error.status, error.body
                text = b"" if answer is None else json.dumps(answer).encode()
                save()
            self.send_response(status)
            self.send_header("Content-Type", "application/json; charset=utf-8")
            self.send_header("Content-Length", str(len(text)))
            self.end_headers()
            self.wfile.write(text)

        do_GET = do_POST = do_DELETE = respond

        def log_message(self, format: str, *arguments: Any) -> None:
            pass

    save()
    server, tls = ThreadingHTTPServer(("127.0.0.1", 0), Handler), ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(certificate, key)
    server.socket = tls.wrap_socket(server.socket, server_side=True)
    return server


if __name__ == "__main__":
    started = serve(Account(), sys.argv[1], sys.argv[2], Path(sys.argv[3]))
    print(started.server_port, flush=True)
    started.serve_forever()
