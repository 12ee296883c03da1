#!/usr/bin/python3 -I
"""notebook-link: prints a link that signs you in to JupyterHub. It works once, within five minutes."""

import json
import socket
import sys

if len(sys.argv) > 1:
    sys.exit(__doc__)

try:
    with socket.socket(socket.AF_UNIX) as hub:
        hub.settimeout(60)
        hub.connect("/run/jupyterhub/links.sock")
        answer = json.load(hub.makefile())
except (OSError, ValueError) as error:
    sys.exit(f"notebook-link: JupyterHub does not answer ({error}); try again in a minute, or tell an administrator")

if "error" in answer:
    sys.exit(f"notebook-link: {answer['error']}")
print(answer["link"])
