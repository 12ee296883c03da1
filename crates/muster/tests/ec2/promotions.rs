//! Two controllers use a database whose replicas are promoted: with and without lag, and while the primary still runs.

use std::collections::BTreeSet;

use muster_testkit::{Output, PATIENCE, Postgres, Running, Sandbox, figure, free_port, guide, wait_for};
use nix::sys::signal::Signal;

use crate::{User, new_sandbox};

const OUTAGE: &str = "repairs and reports nothing";
const RECOVERY: &str = "can use it again";
const OUTDATED: &str = "file/applied: warning";

struct Team<'a> {
    user: &'a User,
    client: Sandbox,
    controllers: Vec<(Running, Sandbox, String)>,
    numbers: BTreeSet<String>,
}

impl<'a> Team<'a> {
    fn start(user: &'a User, postgres: &Postgres, url: &str) -> Self {
        let mut team = Self { user, client: new_sandbox(), controllers: Vec::new(), numbers: BTreeSet::new() };
        let invitation = user.muster("operator add client --role operate --json").success().json();
        for _ in 0..2 {
            let sandbox = postgres.configure(new_sandbox()).with_variable("MUSTER_STORE", url.to_owned());
            user.cloud.configure(&sandbox);
            let address = format!("127.0.0.1:{}", free_port());
            team.controllers.push((team.serve(&sandbox, &address), sandbox, address));
        }

        team.client.write("token", invitation["token"].as_str().unwrap());
        let (servers, fingerprint) =
            (team.controllers.iter().map(|it| it.2.as_str()).collect::<Vec<_>>().join(","), &invitation["fingerprint"]);
        team.eventually(&format!(
            "muster context add all --server {servers} --fingerprint {fingerprint} --token-file token"
        ));
        team
    }

    fn serve(&self, sandbox: &Sandbox, address: &str) -> Running {
        let notify = format!("echo \"$MUSTER_TEXT\" >>{}/notes", self.client.work().display());
        sandbox.start(&["serve", "--listen", address, "--task-lease", "32s", "--notify-command", &notify])
    }

    #[track_caller]
    fn eventually(&self, script: &str) -> Output {
        let attempts = format!("until {script}; do [ $SECONDS -lt 150 ] || {{ cat notes; exit 1; }}; sleep 1; done");
        let output = guide::shell(&self.client, &attempts).wait_within(4 * PATIENCE);
        assert_eq!(output.code, 0, "{output}\n{}", self.controllers.iter().map(|it| it.0.stderr()).collect::<String>());
        output
    }

    #[track_caller]
    fn is_notified(&self, text: &str) {
        self.eventually(&format!("grep -q '{text}' notes"));
    }

    /// Returns the number of a task that runs until the file `NAME.go` exists, and prints its name.
    fn begin_task(&mut self, name: &str) -> String {
        let script = format!("echo >>{name}.runs; until [ -e {name}.go ]; do sleep 0.2; done; echo {name}");
        let number =
            self.eventually(&format!("muster task submit --cwd $PWD -- sh -c '{script}'")).stdout.trim().to_owned();
        assert!(self.numbers.insert(number.clone()), "task {number} was given out twice");
        self.eventually(&format!("test -e {name}.runs"));
        number
    }

    fn finish_task(&self, name: &str, number: &str) {
        self.client.write(&format!("{name}.go"), "");
        self.eventually(&format!("muster task wait {number}"));
        assert_eq!(self.eventually(&format!("muster task logs {number}")).stdout.trim(), name);
    }

    fn machines(&self) -> BTreeSet<String> {
        self.user.cloud.model().instances().map(|found| found.id.clone()).collect()
    }

    fn assert_repairs(&self) {
        let before = self.machines();
        let lost = self.user.instance("web-1").id;
        self.user.cloud.model().change("TerminateInstances", &lost).unwrap();
        wait_for("a replacement", PATIENCE, || (!self.machines().is_subset(&before)).then_some(()));
        self.eventually("muster status demo");
        assert_eq!((self.machines().len(), &before - &self.machines()), (before.len(), [lost].into()));
    }

    fn switch_over(&mut self, primary: &mut Postgres, replica: &Postgres) {
        let task = self.begin_task("across");
        primary.shut_down();
        self.is_notified(OUTAGE);
        let [first, second] = [0, 1].map(|number| &self.controllers[number].2);
        let ask = |path: &str, text: &str| {
            format!(
                "grep '{text}' <(curl -skm 20 -w '%{{http_code}}' -H \"Authorization: Bearer $(cat token)\" https://{{{first},{second}}}/{path})"
            )
        };
        self.eventually(&ask("health", "^503"));
        self.eventually(&format!("! {}", ask("health", "200")));
        self.eventually(&ask("metrics", "muster_health.*database.*failed"));
        assert!(self.user.muster("status").success().stderr.contains("read-only replica"));
        self.user.muster("exec web-1 -- true").success();
        assert!(self.user.muster("state backup from-replica").success().stderr.contains("read-only replica"));
        self.eventually("muster exec demo:web-1 --no-stdin -- true");

        replica.promote();
        self.is_notified(RECOVERY);
        self.eventually("muster status demo >status && ! grep file/applied status");
        self.assert_repairs();
        self.finish_task("across", &task);
        assert_eq!(fs_err::read_to_string(self.client.work().join("across.runs")).unwrap(), "\n");
    }

    /// The replica lacks a task and a machine when `fail` ends the primary, or does not.
    fn fail_over(&mut self, replica: &Postgres, fail: impl FnOnce(&mut Self)) {
        let size = self.machines().len() + 1;
        let [kept, lost, next] = ["kept", "lost", "next"].map(|name| format!("{name}-{size}"));
        let kept_task = self.begin_task(&kept);
        replica.fall_behind();
        self.eventually(&format!("muster scale demo app={size} --yes"));
        let (lost_task, machines) = (self.begin_task(&lost), self.machines());
        self.client.write("notes", "");
        fail(self);
        replica.promote();

        self.is_notified(OUTDATED);
        self.client.write(&format!("{lost}.go"), "");
        let next_task = self.begin_task(&next);
        self.finish_task(&next, &next_task);
        self.finish_task(&kept, &kept_task);
        assert_ne!(self.client.muster(&["task", "wait", &lost_task]).code, 0);

        assert!(self.user.muster("status").stdout.contains("may have been changed"));
        self.user.muster("up --yes").success();
        self.eventually("muster status demo");
        self.is_notified("file/applied: inactive");
        assert_eq!(self.machines(), machines);
    }
}

#[test]
#[ignore = "soak controllers"]
fn promotions_cost_no_machine_and_mix_up_no_task() {
    let user = User::with_image();
    let mut first = Postgres::start();
    let ports = [first.port(), free_port(), free_port(), free_port(), free_port()];
    let url = format!("postgres://muster@{}/muster", ports.map(|port| format!("127.0.0.1:{port}")).join(","));
    first.admit(&user.sandbox);
    user.file("groups: { app: { node_prefix: web, count: 1..9 } }");
    for command in ["up", "scale app=2 --yes", &format!("state move {url} --key-file store.key")] {
        user.muster(command).success();
    }
    let mut team = Team::start(&user, &first, &url);
    let worker = team.client.start(&["worker", "--cpus", "4"]);

    let mut second = first.replica(ports[1]);
    team.switch_over(&mut first, &second);
    first.start_again();

    let mut third = second.replica(ports[2]);
    team.fail_over(&third, |team| {
        second.stop();
        team.is_notified(OUTAGE);
        team.is_notified("former primary");
    });

    // No controller remembers the numbers of the tasks.
    let fourth = third.replica(ports[3]);
    team.fail_over(&fourth, |team| {
        third.stop();
        for (running, sandbox, address) in std::mem::take(&mut team.controllers) {
            running.kill();
            team.controllers.push((team.serve(&sandbox, &address), sandbox, address));
        }
        team.is_notified(OUTAGE);
    });

    let fifth = fourth.replica(ports[4]);
    team.fail_over(&fifth, |_| {});
    team.assert_repairs();
    figure("promotions", ports.len() - 1);

    worker.kill();
    for (running, sandbox, _) in team.controllers {
        running.signal(Signal::SIGTERM);
        running.wait().success();
        fs_err::remove_dir_all(sandbox.state()).unwrap();
    }
    user.muster("down --yes").success();
    user.assert_nothing_left();
}

#[test]
#[ignore = "soak controllers"]
fn a_command_that_a_switchover_has_stopped_continues_when_it_is_repeated() {
    let (user, mut primary, port) = (User::with_image(), Postgres::start(), free_port());
    primary.admit(&user.sandbox);
    let command = "echo once >>/srv/runs; until [ -e /srv/go ]; do sleep 0.2; done";
    let url = format!("postgres://muster@127.0.0.1:{},127.0.0.1:{port}/muster", primary.port());
    user.file(&format!("groups: {{ web: {{ cloud_init: {{ runcmd: ['{command}'] }} }} }}"));
    user.muster(&format!("state move {url} --key-file store.key")).success();
    let (replica, up) = (primary.replica(port), user.sandbox.start(&["up"]));
    wait_for("the command", PATIENCE, || (user.muster("exec web-1 -- cat /srv/runs").code == 0).then_some(()));
    let machine = user.instance("web-1").id;

    primary.shut_down();
    replica.promote();
    user.muster("status");
    let stopped = up.wait();
    assert!(stopped.code != 0 && stopped.stderr.contains("again"), "{stopped}");

    user.muster("exec web-1 -- touch /srv/go").success();
    user.muster("up --yes").success();
    assert_eq!(user.muster("exec web-1 -- cat /srv/runs").success().stdout, "once\n");
    assert_eq!(user.cloud.model().instances().map(|found| found.id.clone()).collect::<Vec<_>>(), [machine]);
    user.muster("down --yes").success();
    user.assert_nothing_left();
}
