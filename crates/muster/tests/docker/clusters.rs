//! Clusters of containers, from `up` to `down`.

use muster_testkit::{Output, Running, Sandbox};

use crate::support::{Bench, Kind, archive, bench, block_on};

const FILE: &str = "\
cluster: boxes
provider: docker
groups:
  web:
    image: ubuntu
    count: 2..3
    size: { memory: 256M }
    cloud_init:
      write_files:
        - path: /etc/hello
          content: \"{% for node in nodes %}{{ node.name }} {{ node.address }}\\n{% endfor %}\"
      runcmd: [ touch /configured ]
    health: { command: test -e /configured }
";

/// The engine is named in the environment, as for `docker`.
fn muster(sandbox: &Sandbox, bench: &Bench, words: &[&str]) -> Output {
    let mut command = sandbox.command(words);
    command.env("DOCKER_HOST", bench.server.address());
    Running::start(command).wait()
}

#[test]
fn a_cluster_of_containers_is_made_changed_and_removed_without_a_trace() {
    for kind in [Kind::Docker, Kind::Podman] {
        let bench = bench(kind);
        let sandbox = Sandbox::new(&bench.program);
        sandbox.write("boxes.yaml", FILE);
        muster(&sandbox, &bench, &["up", "boxes.yaml", "--yes"]).success();
        let hello = muster(&sandbox, &bench, &["exec", "web-2", "--", "cat", "/etc/hello"]).success();
        assert!(hello.stdout.starts_with("web-1 10.") && hello.stdout.contains("\nweb-2 10."), "{hello}");
        // Which engine it is on is remembered: another one in the environment changes nothing.
        sandbox.muster(&["exec", "*", "--", "ping", "-c1", "web-1"]).success();
        let again = sandbox.muster(&["plan", "boxes.yaml", "--detailed-exitcode"]);
        assert_eq!(again.code, 0, "{again}");
        sandbox.muster(&["node", "reboot", "web-1", "--yes"]).success();
        sandbox.muster(&["scale", "web=3", "--yes"]).success();
        sandbox.muster(&["down", "boxes", "--yes"]).success();
        assert_eq!(bench.left("boxes"), Vec::<String>::new(), "{kind:?}");
    }
}

#[test]
#[ignore = "soak long"]
fn a_stopped_cluster_starts_with_its_data_after_its_network_was_pruned() {
    let bench = bench(Kind::Docker);
    let sandbox = bench.sandbox();
    sandbox.write("cluster.yaml", FILE);
    for words in [&["up", "--yes"][..], &["exec", "web-1", "--", "touch", "/kept"], &["stop", "--yes"]] {
        sandbox.muster(words).success();
    }
    block_on(async {
        bench.engine().await.order(muster_containers::Call::post("prune", "/networks/prune")).await.unwrap();
    });
    sandbox.muster(&["start"]).success();
    sandbox.muster(&["exec", "web-1", "--", "sh", "-c", "test -e /kept && ping -c1 web-2"]).success();
    sandbox.muster(&["down", "--yes"]).success();
    assert_eq!(bench.left("boxes"), Vec::<String>::new());
}

#[test]
#[ignore = "soak long"]
fn a_kill_for_lack_of_memory_is_reported_whether_or_not_something_fails() {
    let bench = bench(Kind::Docker);
    let sandbox = bench.sandbox();
    let file = "cluster: small\nprovider: docker\ngroups:\n  \
        step: { image: ubuntu, size: { memory: 192M }, cloud_init: { runcmd: [GREEDY] } }\n  \
        ready: { image: ubuntu, size: { memory: 192M }, cloud_init: { runcmd: [GREEDY || true] } }\n  \
        check: { image: ubuntu, size: { memory: 192M }, cloud_init: { runcmd: [GREEDY || true] }, \
                 health: { command: 'false', timeout: 5s } }\n";
    sandbox.write("cluster.yaml", &file.replace("GREEDY", "tail -c 500000000 /dev/zero"));
    let failed = sandbox.muster(&["up", "--json"]);
    let reasons: Vec<String> =
        failed.json()["nodes"].as_array().unwrap().iter().map(|node| node["reason"].to_string()).collect();
    let explained = reasons.iter().filter(|reason| reason.contains("killed a process for lack of memory"));
    assert_eq!(explained.count(), 2, "{failed}");
    for command in ["explain", "top", "logs"] {
        let shown = sandbox.muster(&[command, "ready-1", "--json"]);
        assert!(shown.to_string().contains("killed a process for lack of memory"), "{shown}");
    }
    sandbox.muster(&["down", "--yes"]).success();
}

#[test]
fn sweep_removes_containers_whose_state_was_deleted() {
    let bench = bench(Kind::Docker);
    let sandbox = bench.sandbox();
    sandbox.write("cluster.yaml", "cluster: lost\nprovider: docker\ngroups: { web: { image: ubuntu } }");
    sandbox.muster(&["up"]).success();
    fs_err::remove_dir_all(sandbox.state()).unwrap();
    let swept = sandbox.muster(&["state", "sweep", "--yes"]).success();
    assert!(swept.stdout.contains("of web-1"), "{swept}");
    assert_eq!(bench.left("lost"), [""; 0]);
}

const INFRASTRUCTURE: &str = "\
user_id: somebody@example.org
infra_name: greeters
nodes:
  - &S { name: server, type: server }
  - &C { name: client, type: client, variables: { word: moon } }
dependencies:
  - connection: [ *C, *S ]
";

/// `ENGINE` is the address that Occopus' own plug-in would speak with.
const DEFINITIONS: &str = "\
'node_def:server':
  - resource: { type: docker, endpoint: ENGINE, origin: local, image: ubuntu, tag: latest }
    contextualisation: { type: docker, env: [ PORT=8000 ], command: sh -c 'echo served >/srv.txt; exec sleep $PORT' }
'node_def:client':
  - resource: { type: docker, endpoint: ENGINE, origin: local, image: client, tag: latest }
    contextualisation:
      type: docker
      env: [ \"WORD={{variables.word}}\", \"SERVER={{getip('server')}}\" ]
      command: -c 'echo $GREETING $WORD $(id -u):$(id -g) $HOME $SERVER >heard.txt; exec sleep 1000'
";

const CLIENT: &str = "\
FROM ubuntu
COPY passwd /etc/passwd
ENV GREETING=hello WORD=world
WORKDIR /dev/shm
USER ana
ENTRYPOINT [\"sh\"]
";

#[test]
#[ignore = "soak long"]
fn node_definitions_of_occopus_with_containers_work_as_they_stand() {
    let bench = bench(Kind::Docker);
    let sandbox = Sandbox::new(&bench.program);
    let files =
        archive(&[("Dockerfile", CLIENT.as_bytes()), ("passwd", b"root:x:0:0::/root:\nana:x:7:8::/home/ana:\n")]);
    block_on(async { bench.engine().await.build("client", files).await }).unwrap();
    sandbox.write("infra.yaml", INFRASTRUCTURE);
    sandbox.write("nodes/node_definitions.yaml", &DEFINITIONS.replace("ENGINE", &bench.server.address()));
    // No variable names the engine: the definitions do.
    sandbox.muster(&["up", "infra.yaml", "--yes"]).success();
    let heard = sandbox.muster(&["exec", "client-1", "--", "cat", "/dev/shm/heard.txt"]).success();
    assert!(heard.stdout.starts_with("hello moon 7:8 /home/ana 10."), "{heard}");
    sandbox.muster(&["down", "greeters", "--yes"]).success();
    assert_eq!(bench.left("greeters"), Vec::<String>::new());
}

#[test]
#[ignore = "soak long"]
fn a_backup_is_restored_under_another_path() {
    let bench = bench(Kind::Docker);
    let sandbox = bench.sandbox();
    sandbox.write("cluster.yaml", FILE);
    muster_testkit::recovery::survives_the_loss_of_its_state(&sandbox);
    assert_eq!(bench.left("boxes"), Vec::<String>::new());
}

#[test]
#[ignore = "soak long"]
fn the_scope_that_an_older_backup_lacks_is_read_from_the_containers() {
    let bench = bench(Kind::Docker);
    let sandbox = bench.sandbox();
    sandbox.write("cluster.yaml", FILE);
    sandbox.muster(&["up"]).success();
    sandbox.documents().at("clusters/boxes/docker").clear().unwrap();
    sandbox.muster(&["state", "backup", "saved"]).success();
    sandbox.use_state_home("other");
    sandbox.muster(&["state", "restore", "saved"]).success();
    sandbox.muster(&["plan", "--detailed-exitcode"]).success();
    sandbox.muster(&["down", "--yes"]).success();
    assert_eq!(bench.left("boxes"), Vec::<String>::new());
}
