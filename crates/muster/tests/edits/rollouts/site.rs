//! Provides a cluster of web servers, and watches them with constant requests.

use std::collections::BTreeSet;
use std::io::{self, Read as _, Write as _};
use std::net::TcpStream;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::Duration;

use muster_testkit::{Output, PATIENCE};
use serde_json::{Value, json};

use crate::lab::{self, Subject};
use crate::model::merge;
use crate::sequence::Sequence;
use crate::snapshot::{Difference, Machine, Snapshot};

const REQUEST_PAUSE: Duration = Duration::from_millis(50);

pub(super) struct Site {
    pub(super) lab: Subject,
    count: usize,
    first: Snapshot,
}

impl Site {
    pub(super) fn new(count: usize) -> Self {
        let mut site = Self { lab: Subject::new(&Sequence::parse("sandbox: up")), count, first: Snapshot::default() };
        site.up(json!({})).success();
        site.first = site.lab.snapshot();
        site
    }

    /// Writes the first file, with these changes to its group.
    pub(super) fn edit(&self, changes: Value) {
        // `/run/allergy` lets one node fail with a status that the others accept.
        let load =
            "! grep -sxf /etc/web/status /run/allergy && cp /etc/web/status /run/next && mv /run/next /run/web-status";
        let mut group = json!({
            "count": self.count,
            "files": {
                "/etc/web/server": { "source": "web-server" },
                "/etc/web/status": "200",
                "/etc/web/rules": "flush ruleset\n",
            },
            "cloud_init": {
                "runcmd": ["perl /etc/web/server </dev/null >/dev/null 2>&1"],
                "muster": { "reload": [
                    { "name": "web", "files": ["/etc/web/status"], "command": load },
                    { "name": "firewall", "files": ["/etc/web/rules"], "command": "nft -f /etc/web/rules" },
                ] },
            },
            "health": { "urls": "http://127.0.0.1:8080/", "timeout": "3s" },
        });
        merge(&mut group, changes);
        lab::write_file(&self.lab.sandbox, &json!({ "cluster": "site", "groups": { "web": group } }));
    }

    pub(super) fn up(&self, changes: Value) -> Output {
        self.edit(changes);
        self.lab.muster("up --yes")
    }

    pub(super) fn run(&self, node: &str, script: &str) {
        self.lab.machine(node).unwrap().run(script).success();
    }

    /// The status with which each node answers.
    pub(super) fn statuses(&self) -> Vec<u16> {
        let machines = self.lab.machines();
        let ask = || machines.iter().map(|machine| status_of(machine).unwrap()).collect();
        std::thread::scope(|scope| scope.spawn(ask).join().unwrap())
    }

    /// The nodes that have failed any request during the work.
    pub(super) fn unhealthy_during(&mut self, work: impl FnOnce(&mut Self)) -> Vec<String> {
        let machines = self.lab.machines();
        assert_eq!(machines.len(), self.count);
        let (working, ended) = mpsc::sync_channel::<()>(0);
        let client = std::thread::spawn(move || {
            let mut unhealthy = BTreeSet::new();
            while ended.recv_timeout(REQUEST_PAUSE) == Err(RecvTimeoutError::Timeout) {
                let failing = machines.iter().filter(|machine| !matches!(status_of(machine), Ok(200..300)));
                unhealthy.extend(failing.map(|machine| machine.node.clone()));
            }
            unhealthy.into_iter().collect()
        });

        work(self);
        drop(working);
        client.join().unwrap()
    }

    pub(super) fn changes(&self) -> Vec<Difference> {
        self.lab.snapshot().differences_from(&self.first)
    }

    /// Both the machines and the state must match the first file.
    pub(super) fn assert_as_at_first(&self) {
        assert_eq!(self.changes(), []);
        assert_eq!(self.statuses(), vec![200; self.count]);
        self.edit(json!({}));
        let plan = self.lab.plan("").success().any_json();
        for action in plan["actions"].as_array().unwrap() {
            // A killed run may have recorded its intent for a node that no run has changed since.
            let is_unfinished = action["reason"] == "an earlier run was changing it and did not finish";
            assert!(action["verb"] == "keep" || is_unfinished && action["steps"] == json!([]), "{action:#}");
        }
    }
}

/// Leaves this thread in the machine's network.
fn status_of(machine: &Machine) -> io::Result<u16> {
    machine.enter_network();
    let mut stream = TcpStream::connect("127.0.0.1:8080")?;
    stream.set_read_timeout(Some(PATIENCE))?;
    stream.write_all(b"GET / HTTP/1.0\r\n\r\n")?;

    let mut answer = String::new();
    stream.read_to_string(&mut answer)?;
    answer.split(' ').nth(1).unwrap_or_default().parse().map_err(io::Error::other)
}
