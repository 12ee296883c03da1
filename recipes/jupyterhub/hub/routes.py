"""Tells HAProxy where notebooks run, and which cookie opens each. It sends all other requests to the hub.

Users control what their notebooks serve, and all notebooks share the hub's origin. So a browser must never load a page
from the notebook of somebody else, whose scripts could act for the visitor.
"""

import asyncio
import json
from typing import Any
from urllib.parse import urlparse

from jupyterhub.proxy import Proxy
from sessions import SESSIONS
from settings import STATE, read_json, write_atomically

ROUTES = STATE / "routes.json"
# HAProxy reads this file when it starts, and takes later changes through its socket.
MAP = STATE / "routes.map"
SOCKET = "/run/jupyterhub-proxy/admin.sock"


def certificate_name(uid: int) -> str:
    """Returns the name that only this user's notebook has in its certificate."""
    return f"uid-{uid}.notebook"


class HAProxy(Proxy):  # type: ignore[misc]
    def __init__(self, **arguments: Any) -> None:
        super().__init__(**arguments)
        self.should_start = False
        self.routes = read_json(ROUTES)
        self.lock = asyncio.Lock()

    async def add_route(self, routespec: str, target: str, data: dict[str, Any]) -> None:
        self.routes[routespec] = {"routespec": routespec, "target": target, "data": data}
        await self.publish()

    async def delete_route(self, routespec: str) -> None:
        self.routes.pop(routespec, None)
        await self.publish()

    async def get_all_routes(self) -> dict[str, Any]:
        return dict(self.routes)

    async def publish(self) -> None:
        """If a session has ended, it also closes all connections to notebooks. Signed-in browsers open them again."""
        async with self.lock:
            entries = self.map_entries()
            disconnect = has_ended_session()
            try:
                version = (await ask(f"prepare map {MAP}")).split()[-1]
                for entry in entries:
                    await ask(f"add map @{version} {MAP} {entry}")
                await ask(f"commit map @{version} {MAP}")
                if disconnect:
                    await ask("shutdown sessions server notebooks/notebook")
            except (FileNotFoundError, ConnectionError):
                self.log.debug("The proxy does not run, and will read its routes when it starts")
            write_atomically(MAP, "".join(f"{entry}\n" for entry in entries))
            write_atomically(ROUTES, json.dumps(self.routes))

    def map_entries(self) -> list[str]:
        entries = []
        for routespec, route in self.routes.items():
            if session := SESSIONS.get(route["data"].get("user")):
                target = urlparse(route["target"])
                key = f"{routespec.split('/')[2]}/{session['secret']}"
                entries.append(f"{key} {target.hostname}|{target.port}|{certificate_name(session['uid'])}")
        return entries


def has_ended_session() -> bool:
    """Asks the proxy's file, which outlasts a restart of the hub and an update that has failed."""
    published = {line.split()[0].rpartition("/")[2] for line in MAP.read_text().splitlines()}
    return not published <= {session["secret"] for session in SESSIONS.values()}


async def ask(command: str) -> str:
    async with asyncio.timeout(10):
        reader, writer = await asyncio.open_unix_connection(SOCKET)
        try:
            writer.write(f"{command}\n".encode())
            return (await reader.read()).decode()
        finally:
            writer.close()
