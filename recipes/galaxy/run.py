#!/opt/galaxy/bin/python
"""Usage: galaxy-run TOOL [DATASET]

Runs the tool in a new history of the administrator, and prints its first output. Its parameter `input` is the dataset with
this identifier, or else a text that is uploaded from standard input."""

import re
import sys
import time
from pathlib import Path

import httpx

if len(sys.argv) not in (2, 3):
    sys.exit(__doc__)
key = re.search(r"x-api-key: (\w+)", Path("/etc/galaxy/curl.conf").read_text())[1]
api = httpx.Client(base_url="http://localhost:8080/api", headers={"x-api-key": key}, timeout=120, trust_env=False)


def call(method, path, body=None):
    response = api.request(method, path, json=body)
    if response.is_error:
        sys.exit(f"{path}: {response.text}")
    return response


def output_of(started):
    """Waits for a job, and returns the identifier of its first output."""
    path = f"/jobs/{started['jobs'][0]['id']}?full=true"
    while (job := call("GET", path).json())["state"] in ("new", "upload", "waiting", "queued", "running"):
        time.sleep(1)
    if job["state"] != "ok":
        sys.exit(f"the job of {job['tool_id']} has the state `{job['state']}`\n{job.get('stderr') or ''}")
    return started["outputs"][0]["id"]


def upload(history, text):
    target = {"destination": {"type": "hdas"}, "elements": [{"src": "pasted", "paste_content": text, "ext": "txt"}]}
    return output_of(call("POST", "/tools/fetch", {"history_id": history, "targets": [target]}).json())


history = call("POST", "/histories", {"name": sys.argv[1]}).json()["id"]
text = sys.argv[2] if len(sys.argv) == 3 else upload(history, sys.stdin.read())
job = {"history_id": history, "tool_id": sys.argv[1], "inputs": {"input": {"src": "hda", "id": text}}}
result = output_of(call("POST", "/tools", job).json())
sys.stdout.buffer.write(call("GET", f"/datasets/{result}/display").content)
