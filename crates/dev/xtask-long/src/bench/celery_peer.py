"""Celery as a peer: `worker` runs its tasks, `client` sends them and prints how long that took, as JSON."""
import json
import os
import subprocess
import sys
import time

from celery import Celery

app = Celery("celery_peer", broker=os.environ["BROKER"], backend=os.environ["RESULTS"])
app.conf.worker_hijack_root_logger = False


@app.task
def noop():
    return None


@app.task
def process():
    return subprocess.run(["/bin/true"], capture_output=True).returncode


def many(task, count):
    start = time.monotonic()
    results = [task.delay() for _ in range(count)]
    for result in results:
        result.get(timeout=600)
    return time.monotonic() - start


def one_at_a_time(task, count):
    times = []
    for _ in range(count):
        start = time.monotonic()
        task.delay().get(timeout=60, interval=0.001)
        times.append(time.monotonic() - start)
    return sorted(times)[count // 2]


if sys.argv[1] == "worker":
    app.worker_main(["worker", "--concurrency=2", "--loglevel=ERROR", "--without-gossip", "--without-mingle"])
else:
    count = int(sys.argv[2])
    many(noop, 100)
    print(json.dumps({
        "noop_s": many(noop, count),
        "process_s": many(process, count),
        "one_s": one_at_a_time(process, 100),
    }))
