//! Provides the machines, the state folder and the controller of one cluster, and runs the program on them.

use std::ops::Deref;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::LazyLock;
use std::time::Duration;

use muster_testkit::{Lab, Network, Output, PATIENCE, Package, Running, Sandbox, SshHosts, wait_for};
use nix::sys::signal::Signal;
use regex::Regex;

use crate::model::{Probe, Settings};
use crate::sequence::{Machines, Mistake, Sequence};
use crate::snapshot::{Machine, Snapshot};

/// The exit code of a command whose cluster another process is changing.
const LOCKED: i32 = 5;
/// `--allow-destroy` with a number allows the loss of many machines, but never that of protected data.
const UP: &str = "up --yes --allow-destroy=9 --jsonl";

static SOFTWARE: LazyLock<PathBuf> = LazyLock::new(publish_software);

/// The cluster that is edited. Its controller ends before its lab.
pub(crate) struct Subject {
    controller: Option<Running>,
    lab: Lab<Equipment>,
    machines: Machines,
    probes: Vec<&'static Probe>,
    /// The arguments that the current file needs.
    arguments: String,
}

pub(crate) struct Equipment {
    pub(crate) hosts: Option<SshHosts>,
}

impl Deref for Subject {
    type Target = Lab<Equipment>;

    fn deref(&self) -> &Self::Target {
        &self.lab
    }
}

impl Subject {
    /// Moves this thread into the network of the lab until it is dropped. Only nodes with systemd get none, since their
    /// owner downloads images and packages.
    pub(crate) fn new(sequence: &Sequence) -> Self {
        muster_testkit::require_networks();
        muster_testkit::require_nodes();
        let program = crate::program();
        let hosts = match sequence.machines {
            Machines::Hosts => Some(SshHosts::with_program(3, &program)),
            Machines::Used => Some(used_hosts(&program)),
            Machines::Sandbox | Machines::Systemd => None,
        };
        let inside = match sequence.machines {
            Machines::Sandbox => Some(Network::new().enter()),
            Machines::Hosts | Machines::Used => hosts.as_ref().map(SshHosts::enter),
            Machines::Systemd => None,
        };

        let mut sandbox = project();
        if sequence.to_string().contains("fail:shop") {
            // nginx shows this mistake late, so it needs the default.
            sandbox = sandbox.with_variable("MUSTER_ROLLOUT_WATCH", String::new());
        }
        if let Some(hosts) = &hosts {
            fs_err::copy(hosts.config(), sandbox.work().join("ssh_config")).unwrap();
            fs_err::copy(hosts.key(), sandbox.work().join("key")).unwrap();
            fs_err::copy(hosts.key().with_extension("pub"), sandbox.work().join("key.pub")).unwrap();
        }

        let edits = sequence.steps.iter().flat_map(|step| &step.edits);
        let mut probes: Vec<&Probe> = edits.flat_map(|edit| &crate::model::feature_of(&edit.setting).probes).collect();
        probes.sort_by_key(|probe| &probe.command);
        probes.dedup_by_key(|probe| probe.command.clone());

        let mut lab = Lab::with(sandbox, Equipment { hosts });
        if let Some(network) = inside {
            lab = lab.inside(network);
        }

        let mut subject = Self { controller: None, lab, machines: sequence.machines, probes, arguments: String::new() };
        if sequence.controller {
            subject.start_controller();
        }
        if sequence.to_string().contains("certificate") {
            subject.muster("ca create first").success();
            subject.muster("ca create second").success();
        }
        subject
    }

    pub(crate) fn write_file(&mut self, settings: &Settings, mistake: Option<Mistake>) {
        write_file(&self.sandbox, &settings.render(self.machines, mistake));
        self.arguments = settings.parts().flat_map(|part| part.arguments.clone()).collect::<Vec<_>>().join(" ");
    }

    /// Runs a command. It is repeated while the controller holds the cluster for work of its own.
    pub(crate) fn muster(&self, line: &str) -> Output {
        let output = wait_for("the lock of the cluster", PATIENCE, || {
            Some(self.start(line).wait()).filter(|output| output.code != LOCKED || self.controller.is_none())
        });
        if std::env::var_os("MUSTER_EDITS_VERBOSE").is_some() {
            crate::progress(&output.to_string());
        }
        output
    }

    pub(crate) fn plan(&self, options: &str) -> Output {
        self.muster(&format!("plan --json {options} {}", self.arguments))
    }

    pub(crate) fn up(&self, options: &str) -> Output {
        self.muster(&format!("{UP} {options} {}", self.arguments))
    }

    pub(crate) fn rollback(&self, version: u64) -> Output {
        self.muster(&format!("rollback {version} --yes --allow-destroy=9 --jsonl"))
    }

    pub(crate) fn reboot(&self, node: &str) -> Output {
        let output = self.muster(&format!("node reboot {node} --yes"));
        // The node can be ready before the host's own services are.
        if self.machines == Machines::Used {
            self.hosts.as_ref().unwrap().host(&node.replace('-', "")).wait_booted();
        }
        output
    }

    /// Kills `up` after some events of nodes, together with the controller that carries it out.
    pub(crate) fn kill_up(&mut self, events: usize) -> Output {
        let mut running = self.start(&format!("{UP} {}", self.arguments));
        for _ in 0..events {
            running.wait_line(PATIENCE, |line| line.contains(r#""type":"phase""#) || line.contains(r#""type":"step""#));
        }
        let had_controller = self.controller.take().map(Running::kill).is_some();
        let output = running.kill();
        if had_controller {
            self.start_controller();
        }
        output
    }

    pub(crate) fn backup(&self) {
        fs_err::remove_file(self.sandbox.work().join("backup")).ok();
        self.muster("state backup backup").success();
    }

    /// Deletes the databases, and restores them. The disks of sandbox nodes, which are in the same folder, stay.
    pub(crate) fn restore(&mut self) -> Output {
        if !self.sandbox.work().join("backup").exists() {
            self.backup();
        }
        let had_controller = self.controller.is_some();
        self.stop_controller();
        self.stop_reaper();

        let mut delete = Command::new("find");
        delete.arg(self.sandbox.state()).args(["-maxdepth", "2", "-name", "*.db*", "-delete"]);
        Running::start(delete).wait().success();

        let output = self.muster("state restore backup");
        if had_controller {
            self.start_controller();
        }
        output
    }

    /// Ends the lab. Test hosts end with it, so their cluster is only forgotten, which is faster than `down`.
    pub(crate) fn discard(mut self) {
        self.stop_controller();
        self.stop_reaper();
        if self.hosts.is_some() {
            fs_err::remove_dir_all(self.sandbox.state()).unwrap();
        }
    }

    /// The machines that run now.
    pub(crate) fn machines(&self) -> Vec<Machine> {
        match &self.hosts {
            Some(hosts) => Machine::all_below(hosts.config().parent().unwrap()),
            None => Machine::all_below(self.sandbox.root()),
        }
    }

    pub(crate) fn machine(&self, node: &str) -> Option<Machine> {
        self.machines().into_iter().find(|machine| machine.node == node)
    }

    /// Reads the machines, and begins again if a file or process vanishes meanwhile.
    pub(crate) fn snapshot(&self) -> Snapshot {
        let start = std::time::Instant::now();
        let ssh_config = self.hosts.as_ref().filter(|_| self.machines == Machines::Used).map(SshHosts::config);
        let mut snapshot = wait_for("machines that can be read", Duration::from_mins(2), || {
            let result = Snapshot::of(&self.machines(), ssh_config.as_deref());
            (result.is_ok() || start.elapsed() > Duration::from_mins(1)).then(|| result.unwrap())
        });
        if self.machines == Machines::Sandbox {
            snapshot.add_published_ports();
        }
        if self.machines == Machines::Used {
            // The second host cannot be asked for its address while it is off.
            snapshot.replace_addresses(&[("10.91.0.12".to_owned(), "<eth0 of a-2>".to_owned())].into());
        }
        snapshot
    }

    pub(crate) fn with_probes(&self, mut snapshot: Snapshot) -> Snapshot {
        for probe in &self.probes {
            let output = self.muster(&probe.command).stdout;
            let pattern = Regex::new(&probe.pattern).unwrap();
            snapshot.add_probe(&probe.command, pattern.find_iter(&output).map(|found| found.as_str()));
        }
        snapshot
    }

    fn start(&self, line: &str) -> Running {
        self.sandbox.start(&line.split_whitespace().collect::<Vec<_>>())
    }

    fn start_controller(&mut self) {
        let mut running = self.start("serve --jsonl --listen 127.0.0.1:0");
        let first_line = running.wait_line(PATIENCE, |_| true);
        assert!(first_line.is_some(), "the controller did not start: {}", running.stderr());
        self.controller = Some(running);
    }

    pub(crate) fn stop_controller(&mut self) {
        if let Some(running) = self.controller.take() {
            running.signal(Signal::SIGTERM);
            running.wait();
        }
    }

    /// Ends the process that waits for the expiry, as the loss of its computer would.
    fn stop_reaper(&self) {
        let command = format!("muster reaper {}", self.sandbox.state().display());
        if self.sandbox.state().join("reaper.log").exists() {
            let pkill = || Command::new("pkill").args(["-KILL", "--full", "--exact", &command]).status().unwrap();
            wait_for("the end of the reaper", PATIENCE, || (!pkill().success()).then_some(()));
        }
    }
}

/// Two hosts whose repository has the software of the features `versions` and `software`.
fn used_hosts(program: &Path) -> SshHosts {
    let hosts = SshHosts::used(2, program);
    for (name, versions) in [("model-tool", 3), ("model-driver", 2), ("model-legacy", 1)] {
        for version in 1..=versions {
            let (path, script) =
                (format!("/usr/bin/{name}"), format!("#!/bin/sh\necho {version}\n[ {version} != 3 ]\n"));
            let package = Package { version: &version.to_string(), files: &[(&path, &script)], ..Package::default() };
            hosts.repository().add(name, &package);
        }
    }
    copy(&SOFTWARE, &hosts.repository().folder().join("software"));
    for host in ["a1", "a2"] {
        hosts.run(host, "dpkg --install /run/repository/model-legacy_1_all.deb");
    }
    hosts
}

/// All labs get the same files, since the keys and checksums are part of the cluster file.
fn publish_software() -> PathBuf {
    const SCRIPT: &str = r#"folder=software-$(cksum <"$0" | tr -d ' ')
[ -d "$folder" ] || { for version in 1 2; do
    mkdir -p "$folder.$$/$version"
    env -C "$folder.$$/$version" "$0" files "file:///run/repository/software/$version/files" "$version"
done; mv -T "$folder.$$" "$folder" || rm -r "$folder.$$"; }
realpath "$folder""#;
    let mut shell = Command::new("sh");
    shell.args(["-ec", SCRIPT]).arg(crate::data_path("../../../../examples/intranet/publish.sh"));
    shell.current_dir(env!("CARGO_TARGET_TMPDIR"));
    Running::start(shell).wait().success().stdout.trim().into()
}

fn copy(from: &Path, to: &Path) {
    let mut copy = Command::new("cp");
    copy.arg("-rT").args([from, to]);
    Running::start(copy).wait().success();
}

/// A sandbox whose working folder has the recipes and other files to which features refer.
pub(crate) fn project() -> Sandbox {
    let sandbox = Sandbox::new(crate::program()).with_images().with_variable("MODEL_SECRET", "from-a-variable".into());
    copy(&crate::data_path("project"), &sandbox.work());
    copy(&SOFTWARE, &sandbox.work().join("software"));
    sandbox
}

/// Writes `cluster.yaml`, with the values of the placeholders that features may use.
pub(crate) fn write_file(sandbox: &Sandbox, file: &serde_json::Value) {
    let mut text = format!("{file:#}").replace("$PROJECT", sandbox.work().to_str().unwrap());
    for version in ["1", "2"] {
        let values = fs_err::read_to_string(SOFTWARE.join(version).join("software.yaml")).unwrap();
        for (name, value) in values.lines().filter_map(|line| line.trim().split_once(": ")) {
            text = text.replace(&format!("${name}_{version}"), value.trim_matches('"'));
        }
    }
    // Only clusters of hosts have a key.
    let key = fs_err::read_to_string(sandbox.work().join("key.pub")).unwrap_or_default();
    sandbox.write("cluster.yaml", &text.replace("$PUBLIC_KEY", key.trim()));
}
