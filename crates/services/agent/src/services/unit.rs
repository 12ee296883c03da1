//! Controls a systemd unit together with the units that stop with it, and keeps them from starting without a lease.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use muster_failover::{Catalog, Kind};
use muster_program::Systemctl;
use muster_stdx::write_whole;
use muster_types::shell::quote;

use super::clock::now;
use super::commands::Job;
use super::marks;
use super::process::run_script;

pub(super) const RUNTIME_UNITS: &str = "/run/systemd/system";
/// Guards are kept here, because they must hold at boot, before the agent runs.
const PERMANENT_UNITS: &str = "/etc/systemd/system";
/// Begins the names of our drop-ins. The unit of the service follows.
const DROP_IN: &str = "muster-service-";
/// The properties that name the units to which systemd passes a stop on.
const FOLLOWERS: [&str; 4] = ["ConsistsOf", "BoundBy", "RequiredBy", "PropagatesStopTo"];
/// Those that name the units which it starts with a unit.
const DEPENDENCIES: [&str; 4] = ["Wants", "Requires", "BindsTo", "Upholds"];
/// Those that name the units which need or start a unit.
const USERS: [&str; 6] = ["WantedBy", "RequiredBy", "RequisiteOf", "BoundBy", "UpheldBy", "TriggeredBy"];
const PROPERTIES: &str = "Id,FragmentPath,DropInPaths,ActiveState,SubState,Job,MainPID,Result,UnitFileState,ExecStop,ExecStopPost,Type,\
                          ControlGroup,InactiveExitTimestampMonotonic,ActiveEnterTimestampMonotonic";
const PARTS_MAX: usize = 256;

/// The state of a service's unit and its parts at one moment.
pub(super) struct Unit<'a> {
    job: &'a Job,
    name: &'a str,
    /// The unit itself comes first. While it is started, the dependencies that only it uses come last.
    parts: Vec<Part>,
    /// The number of parts without those.
    own: usize,
}

/// The properties of one unit.
struct Part(BTreeMap<String, String>);

impl Part {
    fn get(&self, property: &str) -> &str {
        self.0.get(property).map_or("", String::as_str)
    }

    /// The units that these properties name.
    fn named<'p>(&'p self, properties: &'p [&str]) -> impl Iterator<Item = &'p str> {
        properties.iter().flat_map(|property| self.get(property).split_whitespace())
    }

    fn is_stopped(&self) -> bool {
        matches!(self.get("ActiveState"), "inactive" | "failed")
            && matches!(self.get("Job"), "" | "0")
            && !self.has_processes()
            && !self.has_failed_to_stop()
    }

    /// With `KillMode=process` or `none`, they outlast the stop of the unit.
    fn has_processes(&self) -> bool {
        let group = self.get("ControlGroup");
        let read =
            |hierarchy: &str, file: &str| fs_err::read_to_string(format!("/sys/fs/cgroup{hierarchy}{group}/{file}"));
        !group.is_empty()
            && (read("", "cgroup.events").is_ok_and(|events| events.contains("populated 1"))
                || read("/systemd", "cgroup.procs").is_ok_and(|processes| !processes.is_empty()))
    }

    /// What a `oneshot` unit has set up is undone only by its stop command. Once it is active, nothing else can make it fail.
    fn has_failed_to_stop(&self) -> bool {
        let time = |event: &str| self.get(&format!("{event}TimestampMonotonic")).parse::<u64>().unwrap_or(0);
        self.get("Type") == "oneshot"
            && self.get("ActiveState") == "failed"
            && time("ActiveEnter") >= time("InactiveExit").max(1)
    }

    /// Whether only its stop command is left, which may be releasing a resource.
    fn is_cleaning_up(&self) -> bool {
        self.main_pid().is_none() && matches!(self.get("SubState"), "stop" | "stop-post" | "unmounting")
    }

    fn main_pid(&self) -> Option<u32> {
        self.get("MainPID").parse().ok().filter(|pid| *pid > 0)
    }
}

impl<'a> Unit<'a> {
    /// `None`: the service has another type, or the node does not run systemd.
    pub(super) fn of(job: &'a Job) -> Result<Option<Self>, String> {
        let Kind::Unit { name } = &job.program.kind else { return Ok(None) };
        if !Path::new(RUNTIME_UNITS).is_dir() {
            return Ok(None);
        }
        let (mut parts, mut next, mut seen) = (Vec::new(), vec![name.clone()], BTreeSet::from([name.clone()]));
        while !next.is_empty() {
            let found = show(&next)?;
            next = related(&found, &FOLLOWERS, &mut seen);
            parts.extend(found);
            if seen.len() > PARTS_MAX {
                return Err(format!("more than {PARTS_MAX} units depend on {name}"));
            }
        }
        let (own, mut dependencies) = (parts.len(), marks::dependencies(job));
        dependencies.retain(|other| !seen.contains(other));
        if !dependencies.is_empty() {
            parts.extend(unshared(show(&dependencies)?, &parts));
        }
        Ok(Some(Self { job, name, parts, own }))
    }

    /// Notes the units that its start is about to start, or may have started if it is running.
    pub(super) fn note_dependencies(&self) -> Result<(), String> {
        let (own, is_running) = (&self.parts[..self.own], !self.is_stopped());
        let mut seen = own.iter().map(|part| part.get("Id").to_owned()).collect();
        let (mut all, mut next) = (Vec::new(), related(own, &DEPENDENCIES, &mut seen));
        while !next.is_empty() && seen.len() <= PARTS_MAX {
            let mut found = show(&next)?;
            found.retain(|part| is_running || part.is_stopped());
            next = related(&found, &DEPENDENCIES, &mut seen);
            all.extend(found);
        }
        let all = unshared(all, own);
        marks::set_dependencies(self.job, &all.iter().map(|part| part.get("Id")).collect::<Vec<_>>());
        Ok(())
    }

    pub(super) fn is_stopped(&self) -> bool {
        self.parts.iter().all(Part::is_stopped)
    }

    /// Whether more than killing processes is needed to stop it.
    pub(super) fn has_stop_commands(&self) -> bool {
        let is_mount = |part: &Part| part.get("Id").rsplit('.').next() == Some("mount");
        self.parts
            .iter()
            .any(|part| is_mount(part) || !part.get("ExecStop").is_empty() || !part.get("ExecStopPost").is_empty())
    }

    /// The unit, and those that are `PartOf` it if it has no process of its own.
    fn essential(&self) -> impl Iterator<Item = &Part> {
        let wrapped = self.parts.first().filter(|own| own.main_pid().is_none()).map_or("", |own| own.get("ConsistsOf"));
        let is_wrapped = move |part: &&Part| wrapped.split(' ').any(|name| name == part.get("Id"));
        self.parts.first().into_iter().chain(self.parts.iter().filter(is_wrapped))
    }

    pub(super) fn main_pid(&self) -> Option<u32> {
        self.essential().filter(|part| part.get("ActiveState") != "activating").find_map(Part::main_pid)
    }

    /// Fails if it is no longer running.
    pub(super) fn monitor(&self) -> Result<(), String> {
        let has_ended = |(place, part): &(usize, &Part)| match part.get("ActiveState") {
            "failed" => true,
            "inactive" => *place == 0,
            _ => false,
        };
        let ended = self.essential().enumerate().find(has_ended);
        ended.map_or(Ok(()), |(_, part)| Err(format!("{} is {}", part.get("Id"), part.get("ActiveState"))))
    }

    /// The file without which systemd skips each start.
    fn permit(&self) -> PathBuf {
        Path::new(marks::FOLDER).join(format!("{}.permit", self.name.replace('\\', "_")))
    }

    /// Makes starts by packages, timers, sockets and the boot depend on the permit.
    pub(super) fn guard(&self) -> io::Result<()> {
        let text = format!(
            "# Written by muster: {} is a service of the cluster, and starts only on the node that has its lease.\n\
             [Unit]\nConditionPathExists={}\n",
            self.name,
            self.permit().display()
        );
        let mut is_changed = false;
        for part in &self.parts[..self.own] {
            is_changed |= keep(&drop_in(PERMANENT_UNITS, part, self.name, "guard"), &text)?;
        }
        // Otherwise it would start on all nodes once the guard is removed.
        if self.parts.first().is_some_and(|own| own.get("UnitFileState") == "enabled") {
            is_changed |= systemctl(&["disable", "--no-reload", "--", self.name]).is_ok();
        }
        if is_changed { systemctl(&["daemon-reload"]).map(drop) } else { Ok(()) }
    }

    /// Allows its start, gives it its variables and our log, and keeps systemd from restarting it.
    pub(super) fn prepare(&self) -> io::Result<()> {
        let escaped = |value: &str| {
            ["\\", "\"", "$", "`"].iter().fold(value.to_owned(), |text, sign| text.replace(sign, &format!("\\{sign}")))
        };
        let lines: Vec<String> =
            self.job.environment().iter().map(|(name, value)| format!("{name}=\"{}\"\n", escaped(value))).collect();
        let variables = self.job.run_folder().join("environment");
        write_whole(&variables, lines.concat().as_bytes(), 0o600)?;
        let (variables, log) = (variables.display(), self.job.log.display());
        let settings = format!(
            "[Unit]\nStartLimitIntervalSec=0\n[Service]\nRestart=no\nEnvironmentFile=-{variables}\n\
             StandardOutput=append:{log}\nStandardError=inherit\n"
        );
        if let Some(own) = self.parts.first()
            && keep(&drop_in(RUNTIME_UNITS, own, self.name, "settings"), &settings)?
        {
            systemctl(&["daemon-reload"])?;
        }
        for part in self.parts.iter().filter(|part| part.get("ActiveState") == "failed") {
            systemctl(&["reset-failed", "--", part.get("Id")])?;
        }
        fs_err::write(self.permit(), "")
    }

    /// The parts that have not stopped, as words for a shell.
    fn active(&self) -> String {
        words(self.parts.iter().filter(|part| !part.is_stopped()))
    }

    /// Stops it in an orderly way. `systemctl` waits only for the units that it is given.
    pub(super) fn stop(&self) -> Result<(), String> {
        fs_err::remove_file(self.permit()).ok();
        if self.is_stopped() {
            return Ok(());
        }
        let limit_ms = self.job.program.stop_timeout_ms;
        let until = now() + limit_ms;
        run_script(self.job, &format!("systemctl stop -- {}", self.active()), limit_ms)?;
        let Some(after) = Self::of(self.job)? else { return Ok(()) };
        let was_active = |part: &&Part| self.parts.iter().any(|it| it.get("Id") == part.get("Id") && !it.is_stopped());
        if let Some(late) = after.parts.iter().filter(was_active).find(|part| part.get("Result") == "timeout") {
            return Err(format!("{} did not stop within its own `TimeoutStopSec`", late.get("Id")));
        }
        after.end_processes(until)?;
        after.check_stop_commands()
    }

    /// Sends SIGTERM to the processes that systemd has left, and waits for them.
    fn end_processes(&self, until: u64) -> Result<(), String> {
        let left = || self.parts.iter().filter(|part| part.has_processes());
        for part in left() {
            // Fails if they have just ended.
            systemctl(&["kill", "--", part.get("Id")]).ok();
        }
        while let Some(part) = left().next() {
            if now() >= until {
                return Err(format!("processes of {} did not end in time", part.get("Id")));
            }
            std::thread::sleep(Duration::from_millis(10));
        }
        Ok(())
    }

    /// systemd never repeats a stop command, so a person must confirm the stop.
    fn check_stop_commands(&self) -> Result<(), String> {
        let failed = self.parts.iter().find(|part| part.has_failed_to_stop()).map(|part| part.get("Id"));
        failed.map_or(Ok(()), |id| {
            Err(format!(
                "{id} may still be in effect; undo it by hand, then run `systemctl reset-failed {id}` on this node"
            ))
        })
    }

    /// Kills its processes, and lets its stop commands run. Succeeds only if all parts have stopped.
    pub(super) fn kill(&self) -> Result<(), String> {
        fs_err::remove_file(self.permit()).ok();
        if self.is_stopped() {
            return Ok(());
        }
        let busy = self.parts.iter().filter(|part| !part.is_stopped() && !part.is_cleaning_up());
        // The second signal is for a part that systemd has restarted before it got the order to stop.
        let script = format!(
            "exec 2>/dev/null; set -- {}; systemctl kill --signal=KILL -- {}; systemctl stop --no-block -- \"$@\"
             systemctl kill --signal=KILL --kill-who=main -- \"$@\"; systemctl stop -- \"$@\"; true",
            self.active(),
            words(busy)
        );
        let limit_ms = self.job.program.cleanup_ms();
        if run_script(self.job, &script, limit_ms).is_err() {
            run_script(self.job, &format!("systemctl kill --signal=KILL -- {}", self.active()), limit_ms)?;
        }
        let left = Self::of(self.job)?.filter(|unit| !unit.is_stopped());
        left.iter().try_for_each(Self::check_stop_commands)?;
        left.map_or(Ok(()), |unit| Err(format!("{} is still active", unit.active())))
    }
}

/// Whether a service that may run on this node has this unit.
pub(super) fn is_service(unit: &str, catalog: &Catalog, node: &str) -> bool {
    let mut own = catalog.services.values().filter(|service| service.allowed.contains(node));
    own.any(|service| matches!(&service.definition.program.kind, Kind::Unit { name } if name == unit))
}

/// Our drop-ins of units that are no longer services of this node.
pub(super) fn outdated_drop_ins(root: &Path, catalog: &Catalog, node: &str) -> Vec<PathBuf> {
    let list = |folder: PathBuf| fs_err::read_dir(folder).into_iter().flatten().flatten().map(|entry| entry.path());
    let is_outdated = |file: &PathBuf| {
        let name = file.file_name().and_then(|name| name.to_str()?.strip_prefix(DROP_IN)?.rsplit_once('-'));
        name.is_some_and(|(unit, _)| !is_service(unit, catalog, node))
    };
    let tops = [PERMANENT_UNITS, RUNTIME_UNITS].map(|folder| root.join(folder.trim_start_matches('/')));
    let folders = tops.into_iter().flat_map(list).filter(|folder| folder.extension() == Some("d".as_ref()));
    folders.flat_map(list).filter(is_outdated).collect()
}

/// Removes our drop-ins from units that are no longer services of this node.
pub(super) fn release_others(root: &Path, catalog: &Catalog, node: &str) {
    let mut is_changed = false;
    for file in outdated_drop_ins(root, catalog, node) {
        is_changed |= fs_err::remove_file(&file).is_ok();
        if let Some(folder) = file.parent() {
            // Fails if it has other files.
            fs_err::remove_dir(folder).ok();
        }
    }
    if is_changed && let Err(error) = systemctl(&["daemon-reload"]) {
        tracing::warn!(%error, "cannot reload systemd");
    }
}

/// The units that these properties name, unless they were `seen` before.
fn related(parts: &[Part], properties: &[&str], seen: &mut BTreeSet<String>) -> Vec<String> {
    // The whole system would follow from a target such as `multi-user.target`.
    let is_part = |other: &&str| {
        let kind = other.rsplit('.').next().unwrap_or_default();
        ["service", "socket", "mount", "timer", "path"].contains(&kind) && *other != "muster-agent.service"
    };
    let named = parts.iter().flat_map(|part| part.named(properties)).filter(is_part);
    named.map(str::to_owned).filter(|other| seen.insert(other.clone())).collect()
}

/// Keeps the dependencies that only `own` units use, directly or not, and that systemd can start again.
fn unshared(mut dependencies: Vec<Part>, own: &[Part]) -> Vec<Part> {
    // A drop-in of ours shows that it belongs to another service.
    dependencies.retain(|part| !part.get("FragmentPath").is_empty() && !part.get("DropInPaths").contains(DROP_IN));
    loop {
        let ours: BTreeSet<String> = own.iter().chain(&dependencies).map(|part| part.get("Id").to_owned()).collect();
        let before = dependencies.len();
        dependencies.retain(|part| part.named(&USERS).all(|user| ours.contains(user)));
        if dependencies.len() == before {
            return dependencies;
        }
    }
}

fn words<'p>(parts: impl Iterator<Item = &'p Part>) -> String {
    parts.map(|part| quote(part.get("Id"))).collect::<Vec<_>>().join(" ")
}

fn drop_in(folder: &str, part: &Part, unit: &str, purpose: &str) -> PathBuf {
    format!("{folder}/{}.d/{DROP_IN}{unit}-{purpose}.conf", part.get("Id")).into()
}

/// Writes a public file unless it has this content. Returns whether it has changed.
pub(super) fn keep(path: &Path, text: &str) -> io::Result<bool> {
    if fs_err::read_to_string(path).is_ok_and(|found| found == text) {
        return Ok(false);
    }
    path.parent().map_or(Ok(()), fs_err::create_dir_all)?;
    write_whole(path, text.as_bytes(), 0o644)?;
    Ok(true)
}

fn show(units: &[String]) -> Result<Vec<Part>, String> {
    let properties = format!("--property={PROPERTIES},{}", [&FOLLOWERS[..], &DEPENDENCIES, &USERS].concat().join(","));
    let words: Vec<&str> = ["show", &properties, "--"].into_iter().chain(units.iter().map(String::as_str)).collect();
    let text = systemctl(&words).map_err(|error| error.to_string())?;
    let part = |block: &str| {
        // In lists, names with a backslash are quoted.
        let plain = |value: &str| value.replace('"', "").replace("\\\\", "\\");
        let pairs = block.lines().filter_map(|line| line.split_once('='));
        Part(pairs.map(|(key, value)| (key.to_owned(), plain(value))).collect())
    };
    Ok(text.split("\n\n").map(part).collect())
}

/// For calls that wait for no job.
pub(super) fn systemctl(words: &[&str]) -> io::Result<String> {
    Systemctl::default().call_blocking(words).map_err(io::Error::other)
}
