//! Three controllers share a database and repair a cluster, while they are killed, frozen and cut off, and the database crashes.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use muster_client::operation::OperationState;
use muster_client::request::{Exec, File, Options, Scale, Source, Up};
use muster_client::{Client, Credentials, Endpoint, Redacted};
use muster_testkit::{Network, PATIENCE, Postgres, Running, Sandbox, count, figure, guide, wait_for};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use crate::{User, new_sandbox};

const NODES: usize = 3;
/// Each controller has its own processes, and all have the same host name.
const SERVE: &str = "exec unshare --pid --fork --kill-child --mount-proc muster serve --jsonl --listen";
/// A task fails if another run of it holds its lock.
const TASK: &str =
    "flock -n lock-$MUSTER_TASK_ID sh -c 'sleep 1; echo $MUSTER_TASK_ID >> done' || echo $MUSTER_TASK_ID >> twice";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Fault {
    Freeze,
    Kill,
    Partition,
    DatabaseRestart,
}

const FAULTS: [Fault; 4] = [Fault::Freeze, Fault::Kill, Fault::Partition, Fault::DatabaseRestart];

/// The machine of a controller.
struct Site {
    running: Option<Running>,
    sandbox: Sandbox,
    network: Network,
    address: String,
}

struct Controllers<'a> {
    user: &'a User,
    postgres: &'a mut Postgres,
    sites: Vec<Site>,
    client: &'a Sandbox,
    takeovers: Vec<Duration>,
}

/// Ends the stream of tasks, also when the test fails.
struct Stop<'a>(&'a AtomicBool);

impl Drop for Stop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

impl Site {
    fn start(&mut self) {
        let _inside = self.network.enter();
        self.running = Some(guide::shell(&self.sandbox, &format!("{SERVE} {}", self.address)));
    }

    /// To the controller, which is the child of `unshare`.
    fn signal(&self, signal: Signal) {
        let pid = self.running.as_ref().unwrap().pid();
        let child = fs_err::read_to_string(format!("/proc/{pid}/task/{pid}/children")).unwrap();
        kill(Pid::from_raw(child.trim().parse().unwrap()), signal).unwrap();
    }

    /// Ends all processes of the machine. A controller that has executed itself again would outlive `unshare`.
    fn kill(&mut self) {
        self.signal(Signal::SIGKILL);
        self.running.take().unwrap().wait();
    }
}

impl Drop for Site {
    /// Its folders of clusters are only caches, which the sandbox would take for leftovers.
    fn drop(&mut self) {
        if self.running.is_some() {
            self.kill();
        }
        fs_err::remove_dir_all(self.sandbox.state()).ok();
    }
}

impl Controllers<'_> {
    /// Waits until the number of the active controller and the count of all are as wanted, and returns the former.
    fn active(&self, is_wanted: impl Fn(usize, usize) -> bool) -> usize {
        wait_for("the controllers", PATIENCE, || {
            self.assert_no_duplicates();
            let state = Some(self.user.muster("state info --json")).filter(|output| output.code == 0)?.json();
            let all = state["controllers"].as_array()?;
            let active = all.iter().find(|controller| controller["is_active"] == true)?;
            let active = self.sites.iter().position(|site| active["address"] == site.address)?;
            is_wanted(active, all.len()).then_some(active)
        })
    }

    fn assert_no_duplicates(&self) {
        let names: Vec<String> =
            self.user.cloud.model().instances().map(|found| found.tags["muster.name"].clone()).collect();
        assert_eq!(names.iter().collect::<BTreeSet<_>>().len(), names.len(), "{names:?}");
    }

    /// Ends a machine, and returns as soon as a controller has ordered its replacement.
    fn provoke_a_repair(&self, node: usize) {
        let (id, cloud) = (self.user.instance(&format!("web-{node}")).id, &self.user.cloud);
        let before = self.machines();
        cloud.model().change("TerminateInstances", &id).unwrap();
        self.wait_for_a_machine(&before);
    }

    fn machines(&self) -> BTreeSet<String> {
        self.user.cloud.model().instances().map(|found| found.id.clone()).collect()
    }

    /// Calls would not show it: plans make dry runs.
    fn wait_for_a_machine(&self, before: &BTreeSet<String>) {
        let deadline = Instant::now() + PATIENCE;
        while self.machines().is_subset(before) {
            assert!(Instant::now() < deadline, "no machine was ordered: {}", self.user.muster("audit"));
            std::thread::sleep(Duration::from_millis(2));
        }
    }

    fn cause(&mut self, fault: Fault, old: usize) {
        let (begun, machines) = (Instant::now(), self.user.cloud.machines());
        match fault {
            Fault::Freeze => self.sites[old].signal(Signal::SIGSTOP),
            Fault::Kill => self.sites[old].kill(),
            Fault::Partition => machines.set_site_connected(old, false),
            Fault::DatabaseRestart => {
                self.postgres.stop();
                std::thread::sleep(Duration::from_secs(10));
                return self.postgres.start_again();
            }
        }
        self.active(|active, _| active != old);
        self.takeovers.push(begun.elapsed());
        match fault {
            Fault::Freeze => self.wake(old),
            Fault::Kill => self.sites[old].start(),
            _ => machines.set_site_connected(old, true),
        }
    }

    /// A request waits for the frozen controller, which must not carry it out.
    fn wake(&self, frozen: usize) {
        let context = format!("site-{frozen}");
        let request = self.client.start(&["--context", &context, "task", "submit", "--name", "stale", "--", "true"]);
        std::thread::sleep(Duration::from_secs(2));
        self.sites[frozen].signal(Signal::SIGCONT);
        let answer = request.wait();
        assert_ne!(answer.code, 0, "{answer}");
    }

    fn wait_for_health(&self, nodes: usize) {
        wait_for("a healthy cluster", PATIENCE, || {
            self.assert_no_duplicates();
            (self.user.muster("status").code == 0).then_some(())
        });
        assert_eq!(self.user.cloud.model().instances().count(), nodes);
    }
}

fn sites(user: &User, postgres: &Postgres) -> Vec<Site> {
    let site = |number| {
        let (network, host) = user.cloud.machines().add_site(number);
        let mut site = Site {
            running: None,
            sandbox: postgres.configure(new_sandbox()),
            network,
            address: format!("{host}:7377"),
        };
        user.cloud.configure(&site.sandbox);
        site.start();
        site
    };
    (0..3).map(site).collect()
}

/// Adds a context for each controller, and selects one with all. Returns a client for all of them.
fn add_contexts(lab: &Controllers<'_>) -> Client {
    let invitation = lab.user.muster("operator add client --role operate --json").success().json();
    lab.client.write("token", invitation["token"].as_str().unwrap());
    let addresses: Vec<String> = lab.sites.iter().map(|site| site.address.clone()).collect();
    let each = addresses.iter().enumerate().map(|(number, address)| (format!("site-{number}"), address.clone()));
    for (name, server) in each.chain([("all".to_owned(), addresses.join(","))]) {
        let fingerprint = invitation["fingerprint"].as_str().unwrap();
        let words =
            ["context", "add", &name, "--server", &server, "--fingerprint", fingerprint, "--token-file", "token"];
        wait_for("a controller", PATIENCE, || (lab.client.muster(&words).code == 0).then_some(()));
    }
    let text = |field: &str| invitation[field].as_str().unwrap().to_owned();
    let all: Vec<_> = addresses.iter().map(|address| (address.trim_end_matches(":7377"), 7377)).collect();
    let credentials = Credentials::Token(Redacted::new(text("token")));
    Client::new(Endpoint::https(all[0], &all[1..], &text("fingerprint"), credentials)).unwrap()
}

/// Returns the numbers of the accepted tasks.
fn submit_until(stop: &AtomicBool, client: &Sandbox) -> Vec<String> {
    let (mut accepted, folder) = (Vec::new(), client.work());
    while !stop.load(Ordering::Relaxed) {
        let output = client.muster(&["task", "submit", "--cwd", folder.to_str().unwrap(), "--", "sh", "-c", TASK]);
        accepted.extend((output.code == 0).then(|| output.stdout.trim().to_owned()));
        std::thread::sleep(Duration::from_secs(1));
    }
    accepted
}

fn check_tasks(client: &Sandbox, accepted: &[String]) {
    client.start(&["task", "wait", &accepted.join(",")]).wait_within(PATIENCE).success();
    let done = fs_err::read_to_string(client.work().join("done")).unwrap();
    let lost: Vec<&String> = accepted.iter().filter(|id| !done.lines().any(|line| line == id.as_str())).collect();
    assert!(lost.is_empty() && !client.work().join("twice").exists(), "{lost:?}");
    assert_eq!(accepted.iter().collect::<BTreeSet<_>>().len(), accepted.len(), "a number was given twice");
    let named = |name: &str| {
        let listed = client.muster(&["task", "ls", "--name", name, "--limit", "1000", "--json"]).success().json();
        listed["tasks"].as_array().unwrap().clone()
    };
    assert_eq!(named("stale").len(), 0);
    let minute =
        |task: &serde_json::Value| task["submitted_at"].as_str().unwrap()[.."2000-01-01T00:00".len()].to_owned();
    let minutes: Vec<String> = named("tick").iter().map(minute).collect();
    assert!(!minutes.is_empty() && minutes.iter().collect::<BTreeSet<_>>().len() == minutes.len(), "{minutes:?}");
    figure("accepted-tasks", accepted.len());
    figure("scheduled-tasks", minutes.len());
}

#[test]
#[ignore = "soak controllers"]
fn three_controllers_lose_and_duplicate_nothing() {
    let user = User::with_image();
    let mut postgres = Postgres::start_at("10.91.0.1", None);
    postgres.admit(&user.sandbox);
    user.file(&format!("healing: {{ replacements_per_hour: 100 }}\ngroups: {{ web: {{ count: {NODES} }} }}"));
    user.muster("up").success();
    user.muster(&format!("state move {} --key-file store.key", postgres.url())).success();
    let (client, sites) = (new_sandbox(), sites(&user, &postgres));
    let mut lab = Controllers { user: &user, postgres: &mut postgres, sites, client: &client, takeovers: Vec::new() };
    add_contexts(&lab);
    client
        .muster(&["task", "schedule", "add", "tick", "* * * * *", "--overlap", "allow", "--name", "tick", "--", "true"])
        .success();
    let (worker, stop, rounds) = (client.start(&["worker", "--cpus", "4"]), AtomicBool::new(false), count(2, 5));
    let accepted = std::thread::scope(|scope| {
        let (stream, stopper) = (scope.spawn(|| submit_until(&stop, &client)), Stop(&stop));
        for round in 0..rounds {
            for (index, fault) in FAULTS.into_iter().enumerate() {
                let active = lab.active(|_, all| all == 3);
                if index == round % FAULTS.len() {
                    lab.provoke_a_repair(round % NODES + 1);
                }
                lab.cause(fault, active);
            }
            lab.wait_for_health(NODES);
        }
        drop(stopper);
        stream.join().unwrap()
    });
    check_tasks(&client, &accepted);
    figure("faults-of-each-kind", rounds);
    figure("longest-takeover-ms", lab.takeovers.iter().max().unwrap().as_millis());
    worker.kill();
    drop(lab);
    // A killed controller may still have the lease of the cluster.
    wait_for("the removal", PATIENCE, || (user.muster("down --yes").code == 0).then_some(()));
    user.assert_nothing_left();
}

#[test]
#[ignore = "soak controllers"]
fn another_controller_continues_the_operations_that_can_be_repeated() {
    let user = User::with_image();
    let mut postgres = Postgres::start_at("10.91.0.1", None);
    postgres.admit(&user.sandbox);
    user.file("groups: { web: { count: 1..9 } }");
    user.muster("up").success();
    user.muster(&format!("state move {} --key-file store.key", postgres.url())).success();
    let (sandbox, sites) = (new_sandbox(), sites(&user, &postgres));
    let mut lab = Controllers { user: &user, postgres: &mut postgres, sites, client: &sandbox, takeovers: Vec::new() };
    let (client, plain) = (add_contexts(&lab), Options::default());
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let scale = |count: u32| {
        let scale = Scale::new("demo".parse().unwrap(), [("web".parse().unwrap(), count)]);
        runtime.block_on(client.start(&scale, &plain, &format!("scale-{count}"))).unwrap()
    };
    // As the web interface does.
    let apply_reviewed = |count: u32| {
        let file = format!("cluster: demo\nprovider: ec2\ngroups: {{ web: {{ count: {count} }} }}");
        let mut options = Options::default();
        options.files.push(File::new("cluster.yaml", file.as_bytes()));
        user.sandbox.write("cluster.yaml", &file);
        let expect_plan = user.muster("plan --json").success().json()["hash"].as_str().map(str::to_owned);
        assert!(expect_plan.is_some());
        let mut up = Up::new(Source::file("cluster.yaml"));
        up.apply.expect_plan = expect_plan;
        runtime.block_on(client.start(&up, &options, "reviewed")).unwrap()
    };
    for (fault, count) in [(Fault::Kill, 3), (Fault::Partition, 5), (Fault::Kill, 7)] {
        let (active, before) = (lab.active(|_, all| all == 3), lab.machines());
        let sleep = Exec::new("demo".parse().unwrap(), "web-1", &["sleep", "600"]);
        let exec = runtime.block_on(client.start(&sleep, &plain, &format!("exec-{count}"))).unwrap();
        let started = if count < 7 { scale(count) } else { apply_reviewed(count) };
        lab.wait_for_a_machine(&before);
        match fault {
            Fault::Kill => lab.sites[active].kill(),
            _ => user.cloud.machines().set_site_connected(active, false),
        }
        let mut events = Vec::new();
        let ended = runtime.block_on(client.follow(&started.id, 0, |event| events.push(event.clone()))).unwrap();
        assert_eq!(ended.state, OperationState::Succeeded, "{ended:?}");
        assert!(events.iter().any(|event| event.text.contains("Another controller continues it")), "{events:?}");
        assert!(events.iter().map(|event| event.number as usize).eq(1..=events.len()), "{events:?}");
        assert_eq!(runtime.block_on(client.operation(&exec.id)).unwrap().state, OperationState::Interrupted);
        match fault {
            Fault::Kill => lab.sites[active].start(),
            _ => user.cloud.machines().set_site_connected(active, true),
        }
        lab.active(|_, all| all == 3);
        lab.wait_for_health(count as usize);
    }
    drop(lab);
    wait_for("the removal", PATIENCE, || (user.muster("down --yes").code == 0).then_some(()));
    user.assert_nothing_left();
}

#[test]
#[ignore = "soak controllers"]
fn a_backup_is_tried_while_its_controller_runs() {
    let user = User::with_image();
    user.file("groups: { web: }");
    user.muster("up").success();
    guide::run_script(
        &user.sandbox,
        &guide::scripts(&["recipes/site/functions", "controller/team/functions", "controller/team/drill"]),
    );
    user.muster("down --yes").success();
    user.assert_nothing_left();
}
