//! Gives a lab the cluster `ha`, whose sandbox nodes share a folder, and observes its services.

use serde_json::Value;

use crate::services::{NodeProcesses, Storage};
use crate::stripped::built_program;
use crate::{Lab, Output, PATIENCE, Running, Sandbox, require_nodes, wait_for};

/// `perl /shared/app NAME SECONDS` notes its start, its stop signal and its end, which takes that long.
const APP: &str = r#"$host = `uname -n`; ($name, $seconds) = @ARGV;
sub note { open my $file, ">>", "/shared/events"; print $file "$name $_[0] $host" }
$SIG{TERM} = $SIG{INT} = sub { note $_[0]; unlink "/run/$name"; select undef, undef, undef, $seconds; note "down"; exit };
note "up"; open $ready, ">", "/run/$name"; sleep 1 while 1"#;

pub struct Services {
    pub storage: Storage,
}

impl Lab<Services> {
    pub fn new() -> Self {
        require_nodes();
        Self::of(Sandbox::new(built_program()))
    }

    pub fn of(sandbox: Sandbox) -> Self {
        let storage = Storage::new(&sandbox);
        sandbox.write("shared/app", APP);
        fs_err::set_permissions(
            sandbox.write("shared/events", ""),
            std::os::unix::fs::PermissionsExt::from_mode(0o666),
        )
        .unwrap();
        Self::with(sandbox, Services { storage })
    }

    /// Compares what `APP` has noted since the last call.
    #[track_caller]
    pub fn expect_events(&self, expected: &[&str]) {
        let read = || fs_err::read_to_string(self.sandbox.work().join("shared/events")).ok();
        let found =
            wait_for(&expected.join(", "), PATIENCE, || read().filter(|text| text.lines().count() >= expected.len()));
        assert_eq!(found.lines().collect::<Vec<_>>(), expected);
        self.sandbox.write("shared/events", "");
    }

    /// Drops the messages about services that a node receives (`input`) or sends (`output`), and no others.
    pub fn filter(&self, node: &str, hooks: &[&str]) {
        let chain = |hook| format!("chain {hook} {{ type filter hook {hook} priority 0; tcp dport 7378 drop; }}; ");
        let chains: Vec<String> = hooks.iter().map(chain).collect();
        let rules = format!("add table ip test; delete table ip test; table ip test {{ {} }}", chains.concat());
        NodeProcesses::of(&self.sandbox, node).in_network(&["nft", &rules]);
    }

    /// Writes a file with these further keys of the group `n` and these further sections.
    pub fn describe(&self, group: &str, sections: &str) {
        let file = format!(
            "cluster: ha\ngroups:\n  n: {{ mounts: {{ /shared: {{ from: ./shared, write: true }} }}, {group} }}\n{sections}\n"
        );
        self.sandbox.write("cluster.yaml", &file);
    }

    pub fn shell(&self, node: &str, script: &str) -> Output {
        self.sandbox.muster(&["exec", node, "--", "bash", "-c", script])
    }

    pub fn until(&self, node: &str, script: &str) {
        wait_for(script, PATIENCE, || (self.shell(node, script).code == 0).then_some(()));
    }

    pub fn service(&self, name: &str) -> Value {
        self.muster(&format!("service status {name} --json")).json()["services"][0].clone()
    }

    /// Waits until the controller has a value for this metric with its labels.
    pub fn metric(&self, series: &str) -> i64 {
        wait_for(series, PATIENCE, || {
            let mut curl = std::process::Command::new("curl");
            curl.args(["-sS", "http://muster/metrics", "--unix-socket"])
                .arg(self.sandbox.runtime().join("controller.sock"));
            Running::start(curl)
                .wait()
                .success()
                .stdout
                .lines()
                .find_map(|line| line.strip_prefix(series)?.trim().parse().ok())
        })
    }

    pub fn node_of(&self, name: &str) -> String {
        self.service(name)["node"].as_str().unwrap().to_owned()
    }

    /// Waits until a service runs with a higher token than it had.
    pub fn restarted(&self, before: &Value) -> Value {
        wait_for("a restart", PATIENCE, || {
            let now = self.service(before["name"].as_str().unwrap());
            (now["state"] == "running" && now["fence"].as_u64() > before["fence"].as_u64()).then_some(now)
        })
    }
}
