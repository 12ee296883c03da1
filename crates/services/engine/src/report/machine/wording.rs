//! Gives each fault of a machine its name, state, cause and remedy. Pure.

use muster_api::machine::{FileSystemFault, FileSystemProblem, MachineFault};
use muster_api::{Condition, HealthState};
use muster_types::shell::quote;
use muster_types::{ClusterName, NodeName, ResourceKind, SignedDuration};

const PLACES_SHOWN_MAX: usize = 4;

#[derive(Clone, Copy)]
pub(super) struct Subject<'a> {
    pub(super) cluster: &'a ClusterName,
    pub(super) node: &'a NodeName,
}

impl Subject<'_> {
    pub(super) fn of_fault(self, fault: &MachineFault) -> Option<Condition> {
        Some(match fault {
            MachineFault::FileSystem(fault) => self.of_file_system(fault)?,
            MachineFault::Unit { name, result, is_own } => {
                let unit = quote(name);
                let remedy = format!(
                    "read {}; then {} clears the failure, and {} starts the unit",
                    self.exec(&format!("journalctl -n 30 -u {unit}")),
                    self.exec(&format!("systemctl reset-failed {unit}")),
                    self.exec(&format!("systemctl start {unit}"))
                );
                let cause = format!("the unit {name} has failed ({result})");
                failed_if(*is_own, self.warning(ResourceKind::Host, name, cause).with_remedy(remedy))
            }
            MachineFault::Raid { device, state } => {
                let remedy = format!(
                    "{} lists its disks; unless it is being rebuilt, replace those that have failed, and add the new ones with mdadm",
                    self.exec(&format!("mdadm --detail {}", quote(device)))
                );
                self.of_disk(device, format!("the RAID {device} {state}")).with_remedy(remedy)
            }
            MachineFault::Smart { device, label, findings } => {
                let words: Vec<String> = device.split(' ').map(quote).collect();
                let details = self.exec(&format!("smartctl -x {}", words.join(" ")));
                let cause = format!("SMART warns of {device} ({label}): {}", findings.join("; "));
                self.of_disk(&device.replace(" -d ", "/"), cause)
                    .with_remedy(format!("copy its data and replace the disk; {details} has the details"))
            }
            MachineFault::UnsynchronisedClock => self.of_clock("its clock is not synchronised".to_owned()),
            MachineFault::DamagedRecords { names, folders, may_hide_access } => {
                self.of_records(names, folders, *may_hide_access)
            }
            MachineFault::Unobserved { subject, reason } => self
                .warning(ResourceKind::Host, subject, format!("its {subject} cannot be observed: {reason}"))
                .with_remedy(format!("look for the cause with {}", self.exec("journalctl -n 30 -p warning"))),
            MachineFault::Other => return None,
        })
    }

    pub(super) fn of_clock_offset(self, offset: SignedDuration) -> Condition {
        let direction = if offset.is_negative() { "behind" } else { "ahead of" };
        self.of_clock(format!("its clock is {} s {direction} that of this machine", offset.as_secs().abs()))
    }

    fn of_records(self, names: &[String], folders: &[String], may_hide_access: bool) -> Condition {
        let (effect, check) = if may_hide_access {
            ("access that should have ended may remain", "its disk, users, groups, keys and sudo rules")
        } else {
            ("it may not undo what they have listed", "its disk")
        };
        let cause = format!("the agent has found damaged records ({}), so {effect}", names.join(", "));
        let folders: Vec<String> = folders.iter().map(|folder| quote(folder)).collect();
        let delete = self.exec(&format!("rm -r {}", folders.join(" ")));
        let remedy = format!("check {check}; then run {delete} and `muster up -c {}`", self.cluster);
        failed_if(may_hide_access, self.warning(ResourceKind::Host, "records", cause).with_remedy(remedy))
    }

    fn of_clock(self, cause: String) -> Condition {
        let remedy = format!(
            "switch NTP on with {}, and check that the node and this machine reach their time servers",
            self.exec("timedatectl set-ntp true")
        );
        self.warning(ResourceKind::Host, "clock", cause).with_remedy(remedy)
    }

    fn of_file_system(self, fault: &FileSystemFault) -> Option<Condition> {
        let FileSystemFault { path, source, is_own, places, problem } = fault;
        let Self { cluster, node } = self;
        let folder = quote(path);
        let delete = |option: &str| {
            format!("delete or move files; {} shows where they are", self.exec(&format!("du {option} -d 2 {folder}")))
        };
        let reboot = format!("`muster node reboot {node} -c {cluster}`");
        let revive = format!("bring back {source}; if the mount does not recover then, run {reboot}");

        let (fact, remedy) = match problem {
            FileSystemProblem::Space { used_percent: 100 } => ("is full".to_owned(), delete("-xh")),
            FileSystemProblem::Space { used_percent } => (format!("is {used_percent}% full"), delete("-xh")),
            FileSystemProblem::Inodes { used_percent: 100 } => ("has no free inodes".to_owned(), delete("-x --inodes")),
            FileSystemProblem::Inodes { used_percent } => {
                (format!("uses {used_percent}% of its inodes"), delete("-x --inodes"))
            }
            FileSystemProblem::ReadOnly => (
                "is mounted read-only".to_owned(),
                format!(
                    "unless somebody is rescuing its data, run {}",
                    self.exec(&format!("mount -o remount,rw {folder}"))
                ),
            ),
            FileSystemProblem::Aborted => (
                "is read-only or shut down after an error".to_owned(),
                format!(
                    "{} shows the error; repair or attach the disk, then run {reboot}",
                    self.exec("journalctl -k -n 30")
                ),
            ),
            FileSystemProblem::Missing { is_declared } => {
                let mount = if *is_declared {
                    format!("`muster up -c {cluster}`")
                } else {
                    self.exec(&format!("mount {folder}"))
                };
                ("is not mounted".to_owned(), format!("bring back {source} if it is missing, then run {mount}"))
            }
            FileSystemProblem::Slow => {
                ("does not answer in time, and may hang".to_owned(), format!("check {source} and its load"))
            }
            FileSystemProblem::Hung => ("hangs".to_owned(), revive),
            FileSystemProblem::Inaccessible { reason } => (format!("cannot be used: {reason}"), revive),
            FileSystemProblem::Other => return None,
        };
        let still_works = matches!(
            problem,
            FileSystemProblem::Slow
                | FileSystemProblem::Space { used_percent: ..100 }
                | FileSystemProblem::Inodes { used_percent: ..100 }
        );

        let places: Vec<&str> =
            places.iter().filter(|it| *it != path).map(String::as_str).take(PLACES_SHOWN_MAX).collect();
        let places = if places.is_empty() { String::new() } else { format!("; it holds {}", places.join(", ")) };
        let condition = self.of_disk(path, format!("the file system {path} ({source}) {fact}{places}"));
        Some(failed_if(*is_own && !still_works, condition.with_remedy(remedy)))
    }

    fn of_disk(self, path: &str, cause: String) -> Condition {
        let name = match path {
            "/" => "root",
            "/root" => "root/",
            path => path.trim_start_matches('/'),
        };
        self.warning(ResourceKind::Disk, name, cause)
    }

    fn warning(self, kind: ResourceKind, name: &str, cause: String) -> Condition {
        Condition::new(kind, format!("{name}@{}", self.node), HealthState::Warning, cause)
    }

    fn exec(self, command: &str) -> String {
        format!("`muster exec {} -c {} -- {command}`", self.node, self.cluster)
    }
}

fn failed_if(is_failed: bool, condition: Condition) -> Condition {
    if is_failed { Condition { state: HealthState::Failed, ..condition } } else { condition }
}
