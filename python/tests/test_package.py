"""Tests the installed package with sandbox nodes. `tests/controller/python.rs` runs this in a sandbox."""

import json
import os
import signal
import subprocess
import sys
import sysconfig
import tempfile
from pathlib import Path

import muster
import pytest

PROGRAM = os.path.join(sysconfig.get_path("scripts"), "muster")
FILE = "cluster: lab\ngroups:\n  web: { count: 1..3 }\n"
WITH_PARTS = """cluster: lab
secrets: { password: "env:LAB_PASSWORD" }
groups:
  web: { cloud_init: web.yaml }
"""
WEB = "#cloud-config\nwrite_files: [{ path: /srv/password, content: '{{ secrets.password }}' }]\n"


def command(*words, **options):
    return subprocess.run([PROGRAM, *words], check=True, capture_output=True, text=True, **options).stdout


def names():
    return [cluster["name"] for cluster in json.loads(command("ls", "--json", "--context=local"))["clusters"]]


@pytest.fixture(autouse=True)
def folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    Path("cluster.yaml").write_text(FILE)
    before = names()
    yield
    assert names() == before


@pytest.fixture
def controller():
    with subprocess.Popen([PROGRAM, "serve", "--jsonl", "--listen=127.0.0.1:0"], stdout=subprocess.PIPE) as process:
        serving = json.loads(process.stdout.readline())
        token = command("operator", "add", "laptop", "--role", "operate").strip()
        yield {"server": serving["address"], "fingerprint": serving["fingerprint"], "token": token}
        command("operator", "rm", "laptop", "--yes")
        process.terminate()


def test_a_temporary_cluster_is_removed_after_an_error_and_spares_the_cluster_of_its_file():
    with muster.connect() as client:
        planned = []
        kept = client.up(on_event=lambda event: planned.extend(event.actions))
        assert (planned[0].verb, planned[0].name) == ("create", "web-1")
        assert ("remove", "node", "web-1") in [(one.verb, one.kind, one.name) for one in kept.down_plan()]
        with pytest.raises(ZeroDivisionError), muster.temporary() as cluster:
            assert sorted(names()) == ["lab", cluster.name]
            raise ZeroDivisionError
        with pytest.raises(muster.Error, match="exists already"), client.temporary(name="lab"):
            pass
        assert kept.down().removed == ("web-1",)


def test_versions_are_listed_and_restored_through_a_controller(controller):
    with muster.connect(**controller) as client:
        for release in ["one", "two"]:
            Path("cluster.yaml").write_text(FILE.replace("count", f"files: {{ /etc/release: {release} }}, count"))
            cluster = client.up()
        latest, first = cluster.history()
        assert (latest.number, latest.author, latest.result) == (2, "laptop", "succeeded")
        assert latest.is_current and first.at < latest.at
        assert "/etc/release: two" in cluster.differences()[0].diff

        cluster.rollback_plan().apply()
        assert command("exec", "web-1", "--", "cat", "/etc/release") == "one"
        assert cluster.rollback(2).raw["applied_version"]["number"] == 4
        cluster.down()


def test_limits_and_restores_reach_a_controller(controller):
    def describe(release):
        Path("cluster.yaml").write_text(FILE.replace("count: 1..3", f"files: {{ /etc/release: {release} }}, count: 2"))

    with muster.connect(**controller) as client:
        describe("one")
        cluster = client.up()

        def releases():
            return [result.stdout for result in cluster.exec("@web", ["cat", "/etc/release"])]

        describe("two")
        client.plan(limit="web-2").apply(no_backup=True)
        assert releases() == ["one", "two"]
        client.up()
        cluster.rollback_plan(1, limit="web-2").apply()
        assert releases() == ["two", "one"]
        cluster.rollback(1, limit="web-1", yes=True)
        assert releases() == ["one", "one"]

        for options in [{"restore": "web-1", "restore_data": ["nfs/share"]}, {"new_repository": True}]:
            with pytest.raises(muster.OperationFailed, match="the file has no `backup`"):
                client.plan(**options)
        cluster.down(delete_backups=True)


def test_errors_have_a_code_and_a_hint():
    Path("typo.yaml").write_text(FILE.replace("count", "cuont"))
    with pytest.raises(muster.BadFile) as typo, muster.temporary("typo.yaml"):
        pass
    assert (typo.value.code, typo.value.mistakes[0].line) == ("bad_file", 3)
    assert "count" in typo.value.hint
    Path("broken.yaml").write_text("cluster: lab\ngroups:\n  web: { cloud_init: { runcmd: [exit 3] } }\n")
    with pytest.raises(muster.OperationFailed, match="web-1") as broken, muster.temporary("broken.yaml"):
        pass
    assert broken.value.result["run"]["nodes"][0]["phase"] == "failed"
    with muster.connect() as client:
        with pytest.raises(muster.NotFound):
            client.cluster("nowhere")
        with pytest.raises(muster.Unreachable, match="muster serve"):
            client.tasks.submit(["true"])


def test_ctrl_c_stops_the_operation_and_removes_the_temporary_cluster():
    # A background job of a shell script inherits that SIGINT is ignored.
    program = """import muster, signal
signal.signal(signal.SIGINT, signal.default_int_handler)
with muster.temporary() as cluster:
    cluster.on_event = lambda event: print(event.text, flush=True)
    cluster.exec("*", "echo begun; sleep 1000")
"""
    pipes = {"stdout": subprocess.PIPE, "stderr": subprocess.PIPE}
    with subprocess.Popen([sys.executable, "-c", program], process_group=0, **pipes) as process:
        assert process.stdout.readline() == b"begun\n"
        os.killpg(process.pid, signal.SIGINT)
        assert b"KeyboardInterrupt" in process.communicate()[1]


@pytest.mark.parametrize(
    ("block", "code"),
    [
        ("os.kill(os.getpid(), signal.SIGTERM); time.sleep(100)", -signal.SIGTERM),
        ("os.mkdir('gone'); os.chdir('gone'); os.rmdir('../gone')", 0),
        ("os.fork() or sys.exit(); os.wait(); cluster.exec('*', ['true'], check=True)", 0),
        ("next(client.start('scale', {'cluster': cluster.name, 'groups': {'web': 3}}).events())", 0),
    ],
    ids=["terminated", "without a folder", "with a child", "during a change"],
)
def test_a_temporary_cluster_lasts_as_long_as_its_block(block, code):
    program = f"""import muster, os, signal, sys, time
with muster.connect() as client, client.temporary(name="chosen") as cluster:
    {block}
"""
    assert subprocess.run([sys.executable, "-c", program]).returncode == code


def test_a_temporary_cluster_spares_one_that_takes_its_name_meanwhile(monkeypatch):
    up = muster._cluster.Source.up

    def after_another(*arguments, **options):
        command("up", "cluster.yaml")
        return up(*arguments, **options)

    monkeypatch.setattr(muster._cluster.Source, "up", after_another)
    with pytest.raises(muster.OperationFailed) as caught, muster.temporary(name="lab"):
        pass
    assert (caught.value.code, caught.value.cause) == ("failed", "plan_changed")
    assert names() == ["lab"]
    command("down", "--yes", "lab")


def test_an_operation_continues_without_its_client(muster_cluster):
    cluster = muster_cluster()
    request = {"cluster": cluster.name, "nodes": "*", "command": ["sh", "-c", "until test -e /go; do sleep 0.1; done"]}
    with muster.connect() as client:
        started = client.start("exec", request, key=cluster.name)
    with muster.connect() as client:
        again = client.start("exec", request, key=cluster.name)
        assert again.id == started.id
        with pytest.raises(TimeoutError):
            again.wait(timeout=0)
        cluster.exec("*", ["touch", "/go"])
        assert client.operation(started.id).wait()["exec"]["nodes"][0]["code"] == 0


@pytest.mark.parametrize("is_remote", [False, True])
def test_a_cluster_is_operated(is_remote, request, monkeypatch):
    settings = request.getfixturevalue("controller") if is_remote else {}
    events = []
    monkeypatch.setenv("LAB_PASSWORD", "open sesame")
    Path("cluster.yaml").write_text(WITH_PARTS.replace("{ cloud_init", "{ count: 1..3, cloud_init"))
    Path("web.yaml").write_text(WEB)
    with muster.connect(on_event=events.append, **settings) as client:
        plan = client.plan()
        assert [(action.verb, action.name) for action in plan.actions] == [("create", "web-1")]
        cluster = plan.apply()
        assert any(event.run and event.run.get("phase") == "ready" for event in events)
        assert len(cluster.scale(web=3).nodes) == 3
        with pytest.raises(muster.ConfirmationRequired):
            cluster.scale(web=2)
        assert cluster.scale(web=2, yes=True).removed == ("web-3",)
        results = cluster.exec("*", "cat /srv/password; test $(hostname) = web-1")
        assert [(result.exit_code, result.stdout) for result in results] == [(0, "open sesame"), (1, "open sesame")]
        assert cluster.exec("web-1", ["printf", r"a\377b"])[0].stdout_bytes == b"a\xffb"
        with pytest.raises(muster.CommandFailed, match="web-2"):
            cluster.exec("web-2", ["sleep", "1000"], timeout=0.2, check=True)

        Path("site/ü b").mkdir(parents=True)
        Path("site/ü b/data").write_bytes(bytes(range(256)))
        Path("site/outside").symlink_to("../web.yaml")
        Path("site/empty").mkdir()
        cluster.upload("site", "@web", "/srv/")
        assert cluster.exec("web-1", "cd /srv/site; test -d empty && readlink outside")[0].stdout == "../web.yaml\n"
        large = "head -c 1100000 /dev/zero | tr -c a a"
        with pytest.raises(muster.Error, match="output on web-1 is longer"):
            cluster.exec("web-1", large)
        assert cluster.exec("web-1", large, truncate=True)[0].truncated
        cluster.download("@web", "/srv/site", "back")
        assert Path("back/web-2/site/ü b/data").read_bytes() == bytes(range(256))

        assert cluster.change_nodes("reboot", "web-2").nodes[0].phase == "ready"
        assert cluster.scale(web=1, yes=True).removed == ("web-2",)
        assert [service.state for service in cluster.add_service("pause", ["sleep", "1000"])] == ["running"]
        if is_remote:
            token = command("operator", "add", "reader", "--role", "read").strip()
            with muster.connect(**{**settings, "token": token}) as reader:
                assert [service.name for service in reader.cluster(cluster.name).services()] == ["pause"]
        assert cluster.change_service("rm", "pause") == cluster.services() == []
        assert cluster.volumes() == []
        cluster.stop()
        assert [node.phase for node in cluster.start().nodes] == ["ready"]
        assert cluster.down().leftovers == ()


def test_the_pure_wheel_works_with_a_context_and_without_the_program(controller):
    Path("cluster.yaml").write_text(WITH_PARTS)
    Path("web.yaml").write_text(WEB)
    # The first controller is away.
    servers = f"127.0.0.1:1,{controller['server']}"
    address = [f"--server={servers}", f"--fingerprint={controller['fingerprint']}"]
    environment = {
        **os.environ,
        "XDG_CONFIG_HOME": os.getcwd(),
        "PYTHONPATH": os.environ["PURE_WHEEL"],
        "PATH": "/nowhere",
    }
    command("context", "add", "office", *address, input=controller["token"], env=environment)
    program = """import muster
assert muster._local.find_program() is None
with muster.temporary(files=["web.yaml"], secrets={"password": "open sesame"}) as cluster:
    print(cluster.exec("*", ["cat", "/srv/password"])[0].stdout)
"""
    assert subprocess.check_output([sys.executable, "-S", "-c", program], env=environment) == b"open sesame\n"


def test_only_the_known_controller_gets_the_token(controller):
    with pytest.raises(muster.Unreachable, match="another fingerprint"):
        muster.connect(**{**controller, "fingerprint": "0" * 64})
    with pytest.raises(muster.PermissionDenied):
        muster.connect(**{**controller, "token": "unknown"})


def test_tasks_run_on_a_worker(controller):
    with muster.connect(**controller) as client, subprocess.Popen([PROGRAM, "worker"]) as worker:
        try:
            task = client.tasks.submit(["echo", "frame {{.}}"], items=range(1, 4), key="frames")
            assert client.tasks.submit(["echo", "frame {{.}}"], items=range(1, 4), key="frames").id == task.id
            assert task.wait()
            assert [result.stdout for result in task.results()] == ["frame 1\n", "frame 2\n", "frame 3\n"]
            failing = client.tasks.submit("exit 7")
            assert (failing.wait(), failing.results()[0].exit_code) == (False, 7)

            scenes = client.tasks.submit(["test", "{{.}}", "!=", "5"], items=range(3, 8), after=[task], cpus=0.5)
            assert not scenes.wait()
            assert [result.item for result in scenes.results() if result.exit_code != 0] == [5]
            assert scenes.rerun(items=[4], copy=True, timeout="1m").wait()
            fields = client.tasks.submit("echo {{.name}} {{.on}} $PWD", items=[{"name": "it's", "on": True}])
            assert fields.wait()
            assert fields.output(item=fields.items()[0]).decode() == f"it's true {os.getcwd()}\n"
            with tempfile.NamedTemporaryFile("w") as file:
                print('[{"rate": 1.10}]', file=file, flush=True)
                listed = client.tasks.submit("echo {{.rate}} $A", each_json=file.name, env=["PATH", "A=b"])
            assert listed.wait()
            assert listed.output() == b"1.10 b\n"
            with pytest.raises(TypeError, match="not a str"):
                client.tasks.submit(["true"], items="abc")
        finally:
            worker.terminate()
