#!/usr/bin/python3
"""Runs the four servers of Swift for one disk, and ends when one of them does."""
import os
import shutil

from swift.common.ring import RingBuilder
from swift.common.wsgi import run_wsgi

PORTS = {"object": 6200, "container": 6201, "account": 6202}
SETTINGS = """[DEFAULT]
bind_ip = 127.0.0.1
bind_port = {port}
workers = 1
user = daemon
devices = /srv/objects
mount_check = false
[pipeline:main]
pipeline = {kind}-server
[app:{kind}-server]
use = egg:swift#{kind}
"""

os.makedirs("/srv/objects/disk", exist_ok=True)
shutil.chown("/srv/objects/disk", "daemon")
for kind, port in PORTS.items():
    builder = RingBuilder(8, 1, 0)
    builder.add_dev({"region": 1, "zone": 1, "ip": "127.0.0.1", "port": port, "device": "disk", "weight": 1})
    builder.rebalance()
    builder.get_ring().save(f"/etc/swift/{kind}.ring.gz")
    with open(f"/etc/object-storage/{kind}.conf", "w") as file:
        file.write(SETTINGS.format(kind=kind, port=port))

for kind in [*PORTS, "proxy"]:
    if os.fork() == 0:
        os._exit(run_wsgi(f"/etc/object-storage/{kind}.conf", f"{kind}-server") or 0)
os.wait()
raise SystemExit(1)
