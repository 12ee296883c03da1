"""Sends requests to a controller, over its Unix socket or over TLS."""

import hashlib
import http.client
import json
import socket
import ssl
import tempfile
import time
from abc import ABC, abstractmethod
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any
from urllib.parse import quote

from muster._errors import Error, Unreachable, of_response

# Longer than the controller lets any request wait.
TIMEOUT_SECONDS = 120
YEAR_SECONDS = 365 * 24 * 3600
# A flag of OpenSSL, for which the module `ssl` has no name.
NO_CHECK_TIME = 0x200000
# Until the next of several addresses is tried.
CONNECT_SECONDS = 5
# For requests that can be repeated: longer than a restart of the controller.
RETRY_SECONDS = 30
REQUEST_BYTES_MAX = 64 << 20


def segment(text: str) -> str:
    return quote(text, safe="")


class Connection(ABC):
    """Each request has its own connection, so threads can share this."""

    # Whether the controller can read the files of this process.
    is_local = False

    def __init__(self, address: str, token: str | None = None) -> None:
        self.address = address
        self._token = token
        self._has_answered = False

    @abstractmethod
    def _open(self) -> http.client.HTTPConnection: ...

    def close(self) -> None:
        self._has_answered = False

    def get(self, path: str) -> Any:
        return json.loads(self.send("GET", path))

    def post(self, path: str, body: object, key: str | None = None) -> Any:
        return json.loads(self.send("POST", path, json.dumps(body).encode(), key))

    def send(self, method: str, path: str, body: bytes | None = None, key: str | None = None) -> bytes:
        if body is not None and len(body) > REQUEST_BYTES_MAX:
            message = f"the request has {len(body)} bytes, but the limit is {REQUEST_BYTES_MAX >> 20} MiB"
            raise Error("too_large", message, "send it in several parts, or use `muster copy`")
        deadline = time.monotonic() + RETRY_SECONDS
        while True:
            try:
                return self._send_once(method, f"/api/v1/{path}", body, key)
            except Unreachable as error:
                may_repeat = self._has_answered and (method == "GET" or key is not None) and error.code != "untrusted"
                if not may_repeat or time.monotonic() > deadline:
                    raise
                time.sleep(0.5)

    def _send_once(self, method: str, path: str, body: bytes | None, key: str | None) -> bytes:
        headers = {"Content-Type": "application/json"}
        if self._token is not None:
            headers["Authorization"] = f"Bearer {self._token.strip()}"
        if key is not None:
            headers["Idempotency-Key"] = key
        try:
            status, answer = _exchange(self._open(), method, path, body, headers)
        except (OSError, http.client.HTTPException) as error:
            code = "untrusted" if isinstance(error, ssl.SSLCertVerificationError) else "no_controller"
            message = f"cannot reach the controller at {self.address}: {error}"
            raise Unreachable(code, message, "check that `muster serve` is running") from error
        self._has_answered = True
        if status < 300:
            return answer
        try:
            raise of_response(status, json.loads(answer))
        except ValueError:
            raise of_response(status, {}) from None


def _exchange(
    connection: http.client.HTTPConnection, method: str, path: str, body: bytes | None, headers: dict[str, str]
) -> tuple[int, bytes]:
    try:
        connection.request(method, path, body, headers)
        response = connection.getresponse()
        return response.status, response.read()
    finally:
        connection.close()


class SocketConnection(Connection):
    def _open(self) -> http.client.HTTPConnection:
        connection = http.client.HTTPConnection("localhost")
        connection.sock = socket.socket(socket.AF_UNIX)
        connection.sock.settimeout(TIMEOUT_SECONDS)
        try:
            connection.sock.connect(self.address)
        except OSError:
            connection.close()
            raise
        return connection


class TlsConnection(Connection):
    """Trusts the CA with this fingerprint, whatever the controller's name: that CA signs for no other server."""

    def __init__(
        self, addresses: Sequence[tuple[str, int]], fingerprint: str, token: str | None, certificate: str | None
    ) -> None:
        super().__init__(", ".join(f"{host}:{port}" for host, port in addresses), token)
        self._addresses, self._certificate = list(addresses), certificate
        self._fingerprint = fingerprint.strip().lower().removeprefix("sha256:").replace(":", "")
        self._tls: ssl.SSLContext | None = None

    def _open(self) -> http.client.HTTPConnection:
        if self._tls is not None:
            # The CA may have been renewed or replaced since.
            with suppress(ssl.SSLCertVerificationError):
                return self._connect(self._tls)
        self._tls = self._trusting_context()
        return self._connect(self._tls)

    def _connect(self, context: ssl.SSLContext) -> http.client.HTTPConnection:
        """To the first controller that completes a handshake, beginning with the one that has answered last."""
        addresses = self._addresses
        limit = CONNECT_SECONDS if len(addresses) > 1 else TIMEOUT_SECONDS
        errors: list[OSError] = []
        for number, (host, port) in enumerate(addresses):
            connection = http.client.HTTPSConnection(host, port, timeout=limit, context=context)
            try:
                connection.connect()
            except OSError as error:
                connection.close()
                errors.append(error)
                continue
            connection.sock.settimeout(TIMEOUT_SECONDS)
            self._addresses = addresses[number:] + addresses[:number]
            return connection
        raise errors[0]

    def _trusting_context(self) -> ssl.SSLContext:
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        context.check_hostname = False
        context.load_verify_locations(cadata=self._renewed(self._fetch_ca()))
        if self._certificate is not None:
            # The module `ssl` reads keys only from files.
            with tempfile.TemporaryDirectory() as private:
                path = Path(private, "operator.pem")
                path.touch(0o600)
                path.write_text(self._certificate)
                context.load_cert_chain(path)
        return context

    def _renewed(self, first: bytes) -> bytes:
        """The latest certificate for the CA's key. The fingerprint is that of the first, which may have expired."""
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        context.check_hostname = False
        context.load_verify_locations(cadata=first)
        ends = (ssl.cert_time_to_seconds(str(ca["notAfter"])) for ca in context.get_ca_certs())
        if all(end > time.time() + YEAR_SECONDS for end in ends):
            return first
        context.verify_flags |= NO_CHECK_TIME
        _, answer = _exchange(self._connect(context), "GET", "/api/v1/ca/renewed", None, {})
        try:
            return ssl.PEM_cert_to_DER_cert(answer.decode().strip())
        except ValueError:
            return first

    def _fetch_ca(self) -> bytes:
        """Without credentials, since the server is not verified yet."""
        unverified = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        unverified.check_hostname, unverified.verify_mode = False, ssl.CERT_NONE
        _, answer = _exchange(self._connect(unverified), "GET", "/api/v1/ca", None, {})
        try:
            certificate = ssl.PEM_cert_to_DER_cert(answer.decode().strip())
        except ValueError:
            hint = "check the address, and that the controller has the version of this package"
            raise Unreachable("untrusted", f"{self.address} shows no certificate of a CA", hint) from None
        found = hashlib.sha256(certificate).hexdigest()
        if found != self._fingerprint:
            message = f"the CA of {self.address} has another fingerprint: sha256:{found}"
            raise Unreachable("untrusted", message, "compare it with what `muster serve` prints")
        return certificate
