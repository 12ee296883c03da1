//! Ends a cluster by `down` or by its expiry, and judges what remains.

use std::io::read_to_string;

use muster_testkit::{PATIENCE, wait_for};

use super::{Trial, last_lines, pause_unless};
use crate::laws::{self, Law, items};
use crate::snapshot::Snapshot;

impl Trial<'_> {
    /// `end` removes the cluster, and returns its report of what remains.
    pub(super) fn remove(mut self, first: &Snapshot, end: fn(&mut Self) -> String) {
        let logs = self.open_logs_of_services();
        let report = end(&mut self);

        if logs.into_iter().any(|log| !read_to_string(log).unwrap().contains("stopped")) {
            self.report(Law::Down, "a service is killed without a stop", String::new());
        }
        if self.sequence.machines.are_hosts() {
            self.check_data();
        }
        self.expect_none(Law::Down, |lab| laws::unlisted(&report, first, &lab.snapshot()));
        self.lab.stop_controller();
    }

    pub(super) fn down(&mut self) -> String {
        let mut output = self.lab.muster("down edit --yes --json");
        if self.adopt_if_asked(&output) {
            output = self.lab.muster("down edit --yes --json");
        }
        if output.code != 0 {
            self.report(Law::Down, "down fails", last_lines(&output));
        }
        output.any_json()["leftovers"].to_string()
    }

    pub(super) fn expire(&mut self) -> String {
        if !self.is_converged {
            self.note_skipped("only a cluster that `up` accepts can get an expiry");
            return self.down();
        }
        self.lab.up("--expires 3s").success();
        let is_stopped = wait_for("the expiry", PATIENCE, || {
            let listed = self.lab.muster("ls --json").success().any_json();
            let is_stopped = self.lab.muster("status edit --json").stdout.contains("stays because");
            pause_unless(is_stopped || items(&listed["clusters"]).next().is_none()).then_some(is_stopped)
        });
        if is_stopped {
            return self.down();
        }
        let events = self.lab.muster("logs --cluster edit").success().stdout;
        events.lines().filter(|line| line.contains("remain")).collect::<Vec<_>>().join("\n")
    }

    /// The files in which services note their stop. They can be read after their machines are gone.
    fn open_logs_of_services(&self) -> Vec<fs_err::File> {
        let processes = self.lab.machines().into_iter().flat_map(|machine| machine.processes().unwrap());
        let services = processes.filter(|(_, command)| command.starts_with("/usr/bin/perl /opt/listen model-movable"));
        services.filter_map(|(folder, _)| fs_err::File::open(folder.join("fd/0")).ok()).collect()
    }
}
