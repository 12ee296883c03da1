"""Signs users in by links that work once. A local socket hands them out, and the kernel tells it who is asking."""

import asyncio
import json
import os
import pwd
import secrets
import socket
import struct
import time
from dataclasses import dataclass
from typing import Any

import sessions
from accounts import Credentials, RefusedError, current_credentials, require_unrevoked
from jupyterhub.auth import Authenticator
from jupyterhub.handlers import BaseHandler
from jupyterhub.utils import new_token
from settings import SETTINGS
from spawner import AnnouncementHandler
from tornado import web

SOCKET = "/run/jupyterhub/links.sock"
COOKIE = "__Host-jupyterhub-owner"
LINK_LIFETIME_S = 300
REVIEW_INTERVAL_S = 10


@dataclass(frozen=True)
class Link:
    code: str
    name: str
    uid: int
    credentials: Credentials
    expires: float


class SignInHandler(BaseHandler):  # type: ignore[misc]
    """Only the button uses the link up, since mail and chat programs open links for their previews."""

    async def get(self) -> None:
        link = self.find_link()
        self.finish(await self.render_template("sign-in.html", account=link.name, code=link.code))

    async def post(self) -> None:
        link = self.find_link()
        del self.authenticator.links[link.uid]
        try:
            await require_unrevoked(link.name, link.credentials)
        except RefusedError as reason:
            raise web.HTTPError(403, "This link no longer works: %s.", reason) from None
        await self.authenticator.review([link.name])

        former = self.find_user(link.name)
        if former and link.name not in sessions.SESSIONS:
            # The cookies of a session that has ended must not work again.
            former.orm_user.cookie_id = new_token()
            self.db.commit()
        session = sessions.begin_or_extend(link.name, link.uid, link.credentials)
        sessions.save()
        await self.proxy.publish()

        if not await self.login_user({"link": link}):
            raise web.HTTPError(403, "JupyterHub does not accept the name %s.", link.name)
        lifetime_s = SETTINGS.session_hours * 3600
        self.set_cookie(COOKIE, session["secret"], max_age=lifetime_s, secure=True, httponly=True, samesite="Lax")
        self.redirect(self.hub.base_url)

    def find_link(self) -> Link:
        code = self.get_argument("code", "").encode()
        links: dict[int, Link] = self.authenticator.links
        for link in links.values():
            if secrets.compare_digest(link.code.encode(), code) and time.monotonic() < link.expires:
                return link
        raise web.HTTPError(403, "This link has been used or has expired. Run notebook-link for a new one.")


class LinkAuthenticator(Authenticator):  # type: ignore[misc]
    def get_handlers(self, app: Any) -> list[tuple[str, type]]:
        """The hub calls this once when it starts, and has no other place for handlers or tasks."""
        self.proxy = app.proxy
        # The latest link of each user, by id.
        self.links: dict[int, Link] = {}
        # Each link costs a few processes, so a user can ask for only one at a time.
        self.asking: set[int] = set()
        self.task = asyncio.ensure_future(self.serve())
        return [("/sign-in", SignInHandler), ("/api/announce", AnnouncementHandler)]

    def get_custom_html(self, base_url: str) -> str:
        return (
            "<h1>Sign in</h1><p>Log in to this machine with SSH, run <code>notebook-link</code>, and open its link.</p>"
        )

    def normalize_username(self, username: str) -> str:
        """Anna and anna are different accounts."""
        return username

    async def authenticate(self, handler: Any, data: dict[str, Any]) -> str | None:
        # The hub's own form also leads here, but can only send texts.
        link = data.get("link")
        return link.name if isinstance(link, Link) else None

    async def refresh_user(self, user: Any, handler: Any = None) -> bool:
        return user.name in sessions.SESSIONS

    async def serve(self) -> None:
        self.server = await asyncio.start_unix_server(self.answer, SOCKET)
        os.chmod(SOCKET, 0o666)
        while True:
            try:
                await self.review(list(sessions.SESSIONS))
            except Exception:
                self.log.exception("Cannot review the sessions")
            await asyncio.sleep(REVIEW_INTERVAL_S)

    async def review(self, names: list[str]) -> None:
        """Ends the sessions of those users who have lost their access. Their jobs go on, like all others."""
        reasons = await asyncio.gather(*map(sessions.end_if_invalid, names))
        for name, reason in zip(names, reasons, strict=True):
            if reason:
                self.log.warning("The session of %s has ended: %s", name, reason)
        await self.proxy.publish()
        sessions.save()

    async def answer(self, _: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        """Reads nothing from the client, so it cannot ask for another user's link."""
        peer = struct.Struct("iII")
        raw = writer.get_extra_info("socket").getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, peer.size)
        _pid, uid, _gid = peer.unpack(raw)
        try:
            answer = {"link": await self.create_link(uid)}
        except RefusedError as reason:
            answer = {"error": str(reason)}
        writer.write(json.dumps(answer).encode())
        writer.close()

    async def create_link(self, uid: int) -> str:
        try:
            name = pwd.getpwuid(uid).pw_name
        except KeyError:
            raise RefusedError(f"there is no account with the id {uid}") from None
        if pwd.getpwnam(name).pw_uid != uid:
            raise RefusedError(f"another account has the name {name}, too")
        if uid in self.asking:
            raise RefusedError("you have just asked for another link; try again")
        self.asking.add(uid)
        try:
            credentials = await current_credentials(name)
        finally:
            self.asking.remove(uid)
        link = Link(secrets.token_urlsafe(32), name, uid, credentials, time.monotonic() + LINK_LIFETIME_S)
        self.links[uid] = link
        return f"{SETTINGS.url}/hub/sign-in?code={link.code}"
