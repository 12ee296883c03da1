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
account = {"username": "admin", "email": admin["email"], "password": admin["password"]}
os.umask(0o077)
if everybody and not users:
    # The former administrator keeps the name, and knows the password.
    account.update(username=f"admin-{os.urandom(3).hex()}", password=os.urandom(16).hex())
    Path("/etc/galaxy/admin-password").write_text(account["password"] + "\n")
user = users[0] if users else api.post("/users", json=account).raise_for_status().json()
key = api.get(f"/users/{user['id']}/api_key").raise_for_status().json()
Path("/etc/galaxy/curl.conf").write_text(f'header = "x-api-key: {key}"\nfail\nsilent\nshow-error\n')
os.sync()
