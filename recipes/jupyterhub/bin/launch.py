"""Starts JupyterLab in a job: tells the hub its port, and gets a certificate for this node in return."""

import json
import os
import signal
import socket
import ssl
import subprocess
import sys
import tempfile
import urllib.error
import urllib.request
from pathlib import Path

VARIABLES = {
    "keyfile": "JUPYTERHUB_SSL_KEYFILE",
    "certfile": "JUPYTERHUB_SSL_CERTFILE",
    "cafile": "JUPYTERHUB_SSL_CLIENT_CA",
}


def main() -> int:
    # Its path has to be short, since it holds sockets.
    with tempfile.TemporaryDirectory(prefix="jupyter-", dir="/tmp") as name:
        folder = Path(name)
        install(folder, {kind: os.environ.pop(f"NOTEBOOK_{kind.upper()}") for kind in VARIABLES})
        host, port = free_port()
        install(folder, announce(folder, port))
        os.environ["JUPYTERHUB_SERVICE_URL"] = f"https://{host}:{port}{os.environ['JUPYTERHUB_SERVICE_PREFIX']}"
        os.environ["JUPYTER_RUNTIME_DIR"] = name

        # With -I, the user's PYTHONPATH applies only to kernels. Over TCP, other users could read what these print.
        command = [sys.executable, "-I", "-m", "jupyterhub.singleuser", "--KernelManager.transport=ipc"]
        server = subprocess.Popen(command)
        signal.signal(signal.SIGTERM, lambda *_: server.terminate())
        return server.wait()


def install(folder: Path, files: dict[str, str]) -> None:
    for kind, variable in VARIABLES.items():
        (folder / kind).write_text(files[kind])
        os.environ[variable] = str(folder / kind)


def free_port() -> tuple[str, int]:
    """Returns a port for all addresses of the family that the cluster uses."""
    is_ipv6 = "[" in os.environ["JUPYTERHUB_API_URL"]
    with socket.socket(socket.AF_INET6 if is_ipv6 else socket.AF_INET) as probe:
        probe.bind(("", 0))
        return "[::]" if is_ipv6 else "0.0.0.0", probe.getsockname()[1]


def announce(folder: Path, port: int) -> dict[str, str]:
    context = ssl.create_default_context(cafile=folder / "cafile")
    context.load_cert_chain(folder / "certfile", folder / "keyfile")
    # The user's profile may name a web proxy.
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}), urllib.request.HTTPSHandler(context=context))
    url = f"{os.environ['JUPYTERHUB_API_URL']}/announce"
    headers = {"Authorization": f"token {os.environ['JUPYTERHUB_API_TOKEN']}"}
    request = urllib.request.Request(url, json.dumps({"port": port}).encode(), headers)
    try:
        with opener.open(request, timeout=60) as answer:
            return dict(json.load(answer))
    except urllib.error.HTTPError as error:
        sys.exit(f"The hub has refused this job: {error.read().decode()}")
    except OSError as error:
        sys.exit(f"{socket.gethostname()} cannot reach the hub at {url}: {error}")


if __name__ == "__main__":
    sys.exit(main())
