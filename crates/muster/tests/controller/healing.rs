//! Failed nodes are restored; a disconnected controller repairs nothing.

use std::process::Command;
use std::sync::Arc;
use std::time::{Duration, Instant};

use muster_provider::{Factory as _, ImageContext, Machine, OpenContext, Provider, Tags};
use muster_provider_local::LocalFactory;
use muster_testkit::{Sandbox, count, figure, require_nodes, skipped, wait_for};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use crate::{Serving, curl, new_sandbox};

const FILE: &str = "cluster: healed\ngroups:\n  web: { count: 3, recipe: hello }\n";
pub(crate) const HEALED_WITHIN: Duration = Duration::from_mins(2);

/// Finds the first process of a node among the processes of the machine.
fn first_process(sandbox: &Sandbox, node: &str) -> Pid {
    let root = sandbox.root().to_str().unwrap().to_owned();
    let found = fs_err::read_dir("/proc").unwrap().flatten().find_map(|entry| {
        let id: i32 = entry.file_name().to_str()?.parse().ok()?;
        let words = fs_err::read(entry.path().join("cmdline")).ok()?;
        let words = String::from_utf8_lossy(&words).replace('\0', " ");
        let is_it = words.contains("node-init") && words.contains(&root) && words.contains(&format!("/{node}-"));
        is_it.then(|| Pid::from_raw(id))
    });
    found.unwrap()
}

fn ready(sandbox: &Sandbox) -> bool {
    sandbox.muster(&["status"]).code == 0
}

#[test]
fn a_killed_node_is_back_and_the_log_says_why() {
    require_nodes();
    let sandbox = new_sandbox();
    let file = sandbox.write("healed.yaml", &FILE.replace("count: 3", "count: 2..3"));
    sandbox.muster(&["up", "healed.yaml"]).success();
    sandbox.muster(&["scale", "healed", "web=3"]).success();
    sandbox.muster(&["exec", "web-2", "--", "touch", "/srv/kept"]).success();
    // Later changes of the file do not matter.
    fs_err::remove_file(file).unwrap();
    let serving = Serving::start(&sandbox, &[]);
    kill(first_process(&sandbox, "web-2"), Signal::SIGKILL).unwrap();
    let decisions = || {
        let audit = sandbox.muster(&["audit"]).success().stdout;
        let is_one =
            |line: &&str| line.contains("heal") && line.contains("web-2") && line.contains("its agent does not answer");
        audit.lines().filter(is_one).count()
    };
    wait_for("the decision", HEALED_WITHIN, || (decisions() > 0).then_some(()));
    wait_for("the node", HEALED_WITHIN, || ready(&sandbox).then_some(()));
    // The node was started again; its data and the other nodes are unchanged.
    sandbox.muster(&["exec", "web-2", "--", "test", "-e", "/srv/kept"]).success();
    // Nodes that were stopped or removed on request are not restored, whatever the controller saw meanwhile. It checks all
    // nodes before it repairs the next one.
    sandbox.muster(&["node", "stop", "web-3"]).success();
    sandbox.muster(&["node", "rm", "web-1", "--yes"]).success();
    let before = decisions();
    kill(first_process(&sandbox, "web-2"), Signal::SIGKILL).unwrap();
    wait_for("the next decision", HEALED_WITHIN, || (decisions() > before).then_some(()));
    let phases = || {
        let status = sandbox.muster(&["status", "--json"]).json();
        let nodes = status["nodes"].as_array().unwrap().clone();
        nodes.iter().map(|node| format!("{} {}", node["name"], node["phase"]).replace('"', "")).collect::<Vec<_>>()
    };
    wait_for("the node", HEALED_WITHIN, || (phases() == ["web-2 ready", "web-3 stopped"]).then_some(()));
    let (_, events) = serving.ask(&[], "/api/v1/clusters/healed/events?lines=20");
    assert!(events.lines().all(|line| line.contains(r#""type":"#)), "{events}");
    serving.end().success();
}

/// Opens the provider of a cluster directly, to simulate a power failure or a broken cable.
pub(crate) async fn outside(sandbox: &Sandbox, cluster: &str) -> Arc<dyn Provider> {
    let context = OpenContext {
        scope: cluster.to_owned(),
        documents: muster_provider::Documents::in_memory(),
        data_dir: sandbox.state().join("clusters").join(cluster).join("local"),
        runtime_dir: sandbox.runtime(),
        credentials: muster_provider::Credentials::new(),
        settings: None,
        images: ImageContext { images_dir: sandbox.state().join("images"), cache_dir: sandbox.root().join("cache") },
    };
    LocalFactory { program: sandbox.program().to_owned(), images: context.images.images_dir.clone() }
        .open(context)
        .await
        .unwrap()
}

pub(crate) async fn machines(provider: &dyn Provider) -> Vec<Machine> {
    let mut machines = provider.list(&Tags::new()).await.unwrap();
    machines.sort_by(|a, b| a.name.as_str().cmp(b.name.as_str()));
    machines
}

#[tokio::test(flavor = "multi_thread")]
async fn a_controller_that_is_cut_off_replaces_nothing() {
    require_nodes();
    let sandbox = new_sandbox();
    sandbox.write("cluster.yaml", FILE);
    sandbox.muster(&["up"]).success();
    let serving = Serving::start(&sandbox, &[]);
    let provider = outside(&sandbox, "healed").await;
    let before = machines(&*provider).await;
    let cut = Instant::now();
    for machine in &before {
        provider.capabilities().faults.unwrap().cut_off(&machine.id).await.unwrap();
    }
    let audit = || sandbox.muster(&["audit"]).success().stdout;
    wait_for("the decision", HEALED_WITHIN, || {
        (audit().matches("so this controller is probably disconnected").count() >= before.len()).then_some(())
    });
    // The rules are tested over hours with a simulated clock; this checks a minute of real time.
    let minute = Duration::from_secs(count(0, 75));
    tokio::time::sleep(minute.saturating_sub(cut.elapsed())).await;
    for machine in &before {
        provider.capabilities().faults.unwrap().heal(&machine.id).await.unwrap();
    }
    wait_for("all nodes", HEALED_WITHIN, || ready(&sandbox).then_some(()));
    let ids = |machines: &[Machine]| machines.iter().map(|machine| machine.id.clone()).collect::<Vec<_>>();
    assert_eq!(ids(&before), ids(&machines(&*provider).await));
    let runs = audit().lines().filter(|line| line.contains("(muster serve)")).count();
    figure("repairs_while_disconnected", runs);
    assert_eq!(runs, 0, "{}", audit());
    serving.end().success();
}

/// A node with the file `is-cut-off` has no network, also after a reboot.
const CUT_OFF: &str = "cluster: healed
healing: { patience: 2s, quarantine: 2s }
groups:
  db:
    count: 4
    files: &files
      /srv/cut-off: |
        test -e /srv/is-cut-off || exit 0
        ip link set eth0 down
        while test -e /srv/is-cut-off; do sleep 1; done
        ip link set eth0 up
    cloud_init: &boot { bootcmd: ['setsid sh /srv/cut-off >/dev/null 2>&1 &'] }
  cache:
    files: *files
    cloud_init: *boot
";

#[test]
#[ignore = "soak long"]
fn only_a_disposable_machine_loses_its_disk_when_a_reboot_does_not_help() {
    require_nodes();
    let sandbox = new_sandbox();
    sandbox.write("cluster.yaml", CUT_OFF);
    sandbox.muster(&["up"]).success();
    sandbox.write("cluster.yaml", &format!("{CUT_OFF}    disposable: true\n"));
    assert!(sandbox.muster(&["plan"]).success().stdout.contains("healing may delete its disks"));
    sandbox.muster(&["up"]).success();
    let cut = "touch /srv/only-copy /srv/is-cut-off; setsid sh -c 'sleep 2; sh /srv/cut-off' >/dev/null 2>&1 &";
    sandbox.muster(&["exec", "db-2,cache-1", "--", "sh", "-c", cut]).success();

    let serving = Serving::start(&sandbox, &[]);
    wait_for("both decisions", 4 * HEALED_WITHIN, || {
        // The reboot has a time limit of two minutes.
        std::thread::sleep(Duration::from_secs(2));
        let audit = sandbox.muster(&["audit"]).success().stdout;
        (audit.contains("cache-1: decided to replace") && audit.contains("its disk may hold data")).then_some(())
    });

    fs_err::remove_file(format!("/proc/{}/root/srv/is-cut-off", first_process(&sandbox, "db-2"))).unwrap();
    wait_for("all nodes", HEALED_WITHIN, || ready(&sandbox).then_some(()));
    sandbox.muster(&["exec", "db-2", "--", "test", "-e", "/srv/only-copy"]).success();
    sandbox.muster(&["exec", "cache-1", "--", "test", "!", "-e", "/srv/only-copy"]).success();
    serving.end().success();
}

const SLURM: &str = "cluster: slurm
vars: { production: false, homes: local }
groups:
  head: { recipe: slurm/head, image: debian-12, size: { memory: 768M } }
  compute: { recipe: slurm/compute, image: debian-12, size: { memory: 256M }, count: ";

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak healing"]
async fn a_killed_compute_node_works_for_slurm_again() {
    require_nodes();
    if Command::new("mmdebstrap").arg("--version").output().is_err() {
        skipped("images are made by mmdebstrap, which is not installed");
    }
    let sandbox = new_sandbox().with_images();
    // Repairs of a node that fails often are delayed more and more.
    let nodes = count(2, 4);
    sandbox.write("cluster.yaml", &format!("{SLURM}{nodes} }}\n"));
    sandbox.start(&["up"]).wait_within(Duration::from_mins(10)).success();
    let serving = Serving::start(&sandbox, &[]);
    let provider = outside(&sandbox, "slurm").await;
    let idle = |node: &str| {
        let said = sandbox.muster(&["exec", "head-1", "--", "sinfo", "-hN", "-n", node, "-o", "%t"]).success().stdout;
        said.trim() == "idle"
    };
    let mut slowest = Duration::ZERO;
    for round in 0..count(1, 5) {
        let node = format!("compute-{}", round % nodes + 1);
        let machine = machines(&*provider).await.into_iter().find(|machine| machine.name.as_str() == node).unwrap();
        let killed = Instant::now();
        provider.capabilities().faults.unwrap().kill(&machine.id).await.unwrap();
        // Slurm reports it as idle until it notices the failure, so this also checks that the node has booted again.
        wait_for("the machine", HEALED_WITHIN, || {
            let booted = sandbox.muster(&["exec", &node, "--timeout", "5s", "--", "systemctl", "is-active", "slurmd"]);
            (booted.code == 0 && idle(&node)).then_some(())
        });
        slowest = slowest.max(killed.elapsed());
        sandbox.muster(&["exec", "head-1", "--", "srun", "-w", &node, "hostname"]).success();
        wait_for("all nodes", HEALED_WITHIN, || ready(&sandbox).then_some(()));
    }
    figure("longest_time_from_kill_to_idle_s", format!("{:.1}", slowest.as_secs_f64()));
    serving.end().success();
}

#[test]
fn the_web_interface_works_without_a_controller_and_repairs_nothing() {
    require_nodes();
    let sandbox = new_sandbox();
    sandbox.write("cluster.yaml", &format!("healing: {{ quarantine: 1s, patience: 1s }}\n{FILE}"));
    sandbox.muster(&["up"]).success();
    let mut open = sandbox.start(&["open", "--no-browser"]);
    let link = open.wait_line(HEALED_WITHIN, |_| true).unwrap_or_else(|| panic!("no link: {}", open.stderr()));
    let (server, code) = (link.split("/#").next().unwrap(), link.rsplit("code=").next().unwrap());
    let ask = |token: &str, words: &[&str], path: &str| {
        let header = format!("Authorization: Bearer {token}");
        let (status, body) = curl(&[&["-H", &header], words].concat(), &format!("{server}/api/v1/{path}"));
        (status, serde_json::from_str::<serde_json::Value>(&body).unwrap_or_else(|_| panic!("{path}: {body}")))
    };
    let session = ask(code, &["-X", "POST"], "session").1;
    let get = |path: &str| ask(session["token"].as_str().unwrap(), &[], path);

    assert!(curl(&[], server).1.contains("<html"));
    assert_eq!(get("clusters/healed/overview").1["status"]["nodes"][1]["phase"], "ready");
    assert_eq!(get("operations").0, "200");
    assert_eq!(get("queues").1["message"], "tasks need a controller");

    kill(first_process(&sandbox, "web-2"), Signal::SIGKILL).unwrap();
    let points = || get("clusters/healed/history").1["times"].as_array().unwrap().len();
    // The history has a point every 15 s, which is also how often a controller would have looked for failures.
    let before = points();
    wait_for("a further point in the charts", HEALED_WITHIN, || (points() > before.max(1)).then_some(()));
    assert_ne!(get("clusters/healed/overview").1["status"]["nodes"][1]["phase"], "ready");
    assert!(!ready(&sandbox));

    // It does not keep a controller from starting, and that one repairs the node.
    let serving = Serving::start(&sandbox, &[]);
    wait_for("the repair", HEALED_WITHIN, || ready(&sandbox).then_some(()));
    serving.end().success();
    open.signal(Signal::SIGTERM);
    assert!(open.wait().success().stderr.contains("No controller is running"));
    sandbox.muster(&["down", "--yes"]).success();
}
