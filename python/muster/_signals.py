"""Lets temporary clusters be removed when a signal ends the program. Only the main thread can handle signals."""

import os
import signal
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager
from types import FrameType

TERMINATING = [getattr(signal, name) for name in ["SIGTERM", "SIGHUP"] if hasattr(signal, name)]
# `timeout` sends its signal twice: to the process and to its group.
REPEAT_SECONDS = 1


class Terminated(KeyboardInterrupt):
    """Derives from this class because pytest and asyncio do not catch it."""


class _Termination:
    """The handler. Its users may end in any order, as fixtures of pytest do."""

    def __init__(self) -> None:
        self.users = 0
        self.process = 0
        self.received: int | None = None
        self.received_at = 0.0

    def __call__(self, number: int, frame: FrameType | None) -> None:
        if os.getpid() != self.process:
            signal.signal(number, signal.SIG_DFL)
            signal.raise_signal(number)
        elif self.received is None or time.monotonic() > self.received_at + REPEAT_SECONDS:
            self.received, self.received_at = number, time.monotonic()
            raise Terminated(signal.Signals(number).name)


_termination = _Termination()


def _is_main_thread() -> bool:
    return threading.current_thread() is threading.main_thread()


@contextmanager
def as_exceptions() -> Iterator[None]:
    """SIGTERM and SIGHUP raise an exception, and end the process afterwards. Handlers of the program stay."""
    if not _is_main_thread():
        yield
        return
    if _termination.process != os.getpid():
        _termination.process, _termination.users, _termination.received = os.getpid(), 0, None
    _termination.users += 1
    for number in TERMINATING:
        if signal.getsignal(number) == signal.SIG_DFL:
            signal.signal(number, _termination)
    try:
        yield
    except Exception:
        # The signal would hide this error, which may say that a cluster is left.
        _termination.received = None
        raise
    finally:
        _termination.users -= 1
        if _termination.users == 0 and _is_main_thread():
            for number in TERMINATING:
                if signal.getsignal(number) is _termination:
                    signal.signal(number, signal.SIG_DFL)
            received, _termination.received = _termination.received, None
            if received is not None:
                signal.raise_signal(received)


@contextmanager
def postponed() -> Iterator[None]:
    """Signals are handled at the end. Only a second Ctrl-C is handled at once."""
    found = {number: signal.getsignal(number) for number in [signal.SIGINT, *TERMINATING] if _is_main_thread()}
    handlers = {int(number): handler for number, handler in found.items() if callable(handler)}
    held: list[int] = []

    def hold(number: int, frame: FrameType | None) -> None:
        if number not in held:
            held.append(number)
        elif number == signal.SIGINT:
            held.remove(number)
            handlers[number](number, frame)

    for number in handlers:
        signal.signal(number, hold)
    try:
        yield
    finally:
        for number, handler in handlers.items():
            signal.signal(number, handler)
        for number in held:
            handlers[number](number, None)
