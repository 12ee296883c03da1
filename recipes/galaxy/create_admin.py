#!/opt/galaxy/bin/python
"""Creates the administrator's account unless it exists, and stores its key of the API in /etc/galaxy/curl.conf."""

import json
import os
from pathlib import Path

import httpx

admin = json.loads(Path("/etc/galaxy/admin.json").read_text())
api = httpx.Client(base_url="http://localhost:8080/api", headers={"x-api-key": admin["setup_key"]}, timeout=120, trust_env=False)
everybody = api.get("/users").raise_for_status().json()
users = [user for user in everybody if user["email"] == admin["email"]]
# A former administrator keeps the name.
name = f"admin-{os.urandom(3).hex()}" if everybody else "admin"
account = {"username": name, "email": admin["email"], "password": admin["password"]}
user = users[0] if users else api.post("/users", json=account).raise_for_status().json()
key = api.get(f"/users/{user['id']}/api_key").raise_for_status().json()
os.umask(0o077)
Path("/etc/galaxy/curl.conf").write_text(f'header = "x-api-key: {key}"\nfail\nsilent\nshow-error\n')
os.sync()
