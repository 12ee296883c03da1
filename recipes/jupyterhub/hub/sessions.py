"""Records who is signed in. All browsers of a user share one session, whose secret the proxy expects in a cookie."""

import json
import secrets
import time
from typing import TypedDict

from accounts import Credentials, RefusedError, require_unrevoked
from settings import SETTINGS, STATE, read_json, write_atomically

FILE = STATE / "sessions.json"


class Session(TypedDict):
    secret: str
    uid: int
    signed_in: float
    credentials: Credentials


SESSIONS: dict[str, Session] = read_json(FILE)


def begin_or_extend(name: str, uid: int, credentials: Credentials) -> Session:
    secret = SESSIONS[name]["secret"] if name in SESSIONS else secrets.token_hex(32)
    SESSIONS[name] = {"secret": secret, "uid": uid, "signed_in": time.time(), "credentials": credentials}
    return SESSIONS[name]


async def end_if_invalid(name: str) -> str | None:
    """Returns the reason if it has ended the user's session."""
    session = SESSIONS.get(name)
    if session is None:
        return None
    try:
        if time.time() > session["signed_in"] + SETTINGS.session_hours * 3600:
            raise RefusedError("its time is over")
        await require_unrevoked(name, session["credentials"])
    except RefusedError as reason:
        SESSIONS.pop(name, None)
        return str(reason)
    return None


def save() -> None:
    write_atomically(FILE, json.dumps(SESSIONS))
