"""HyperQueue as a peer. Takes the numbers of programs and runs; prints the median seconds for all and for one."""

import json
import multiprocessing
import os
import signal
import statistics
import sys
import tempfile
import time
from pathlib import Path

from hyperqueue import Client, Job, LocalCluster
from hyperqueue.cluster import WorkerConfig


def measure(client: Client, pipe: Path, count: int) -> float:
    """`wait_for_jobs` asks only once a second, so the last task opens a pipe."""
    job = Job()
    tasks = [job.program(["/bin/true"], stdout=None, stderr=None) for _ in range(count - 1)]
    job.program(["/bin/true"], stdout=str(pipe), stderr=None, deps=tasks)
    signal.alarm(300)
    start = time.monotonic()
    client.submit(job)
    pipe.read_bytes()
    return time.monotonic() - start


def work(server: Path, folder: str) -> None:
    """The package starts workers only for a server in the same process, so its address is replaced."""
    cluster = LocalCluster(folder)
    address = "hq-current/access.json"
    Path(cluster.cluster.server_dir, address).unlink()
    Path(cluster.cluster.server_dir, address).symlink_to(server / address)
    cluster.start_worker(WorkerConfig(cores=1))
    signal.pause()


def main(count: int, runs: int) -> None:
    with tempfile.TemporaryDirectory() as folder, LocalCluster(folder) as cluster:
        # A worker forks from one thread, and does so faster in a small process.
        for _ in range(2):
            arguments = Path(cluster.cluster.server_dir), tempfile.mkdtemp(dir=folder)
            multiprocessing.get_context("spawn").Process(target=work, args=arguments, daemon=True).start()
        client, pipe = cluster.client(), Path(folder, "pipe")
        os.mkfifo(pipe)
        one = statistics.median(measure(client, pipe, 1) for _ in range(100))
        print(json.dumps([statistics.median(measure(client, pipe, count) for _ in range(runs)), one]))
        for worker in multiprocessing.active_children():
            worker.kill()


if __name__ == "__main__":
    main(int(sys.argv[1]), int(sys.argv[2]))
