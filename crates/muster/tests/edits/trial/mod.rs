//! Runs the steps of a sequence on a real cluster, and collects the violations of laws.

mod apply;
mod remove;
mod rollback;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::Path;
use std::time::{Duration, Instant};

use muster_testkit::{Output, PATIENCE, wait_for};

use crate::lab::Subject;
use crate::laws::{Law, Violation, items};
use crate::model::{self, Settings};
use crate::sequence::{Action, Sequence, Step};
use crate::snapshot::{CLUSTER, DATA_FILE, Difference, Snapshot};

/// The node that is changed by hand and rebooted.
const FIRST: &str = "a-1";
/// The node that is switched off.
const SECOND: &str = "a-2";
/// How long effects may lag behind their command, as the names of services and the tags of members do.
const SETTLING_TIME: Duration = Duration::from_secs(15);
/// A controller looks at each cluster at least once in this time.
const CONTROLLER_PASS: Duration = Duration::from_secs(20);

struct Trial<'a> {
    sequence: &'a Sequence,
    lab: Subject,
    violations: &'a mut Vec<Violation>,
    /// The number of steps that have begun.
    steps: usize,
    /// The current file.
    settings: Settings,
    /// The file before the last edit.
    former: Settings,
    /// Every file that `up` was given.
    history: Vec<Settings>,
    /// The latest version that each file has become.
    versions: BTreeMap<Settings, u64>,
    /// The verbs of all actions in the plans that were begun.
    planned: BTreeSet<String>,
    /// Whether the last `up` has succeeded in full, and the state knows it.
    is_converged: bool,
    /// Whether the last `up` whose plan was judged has failed.
    has_failed_run: bool,
    /// Snapshots of fresh clusters, keyed by their files.
    fresh: BTreeMap<Settings, Snapshot>,
    /// The folder with protected data, keyed by node.
    data: BTreeMap<String, &'static str>,
    /// Access that an earlier file gave, and the current one does not.
    ended_access: BTreeSet<Difference>,
    /// Files with a change by hand that the first host has kept and listed when its node was replaced. They are the
    /// host's own from then on.
    given_up: BTreeSet<String>,
}

pub(crate) fn run(sequence: &Sequence) -> Vec<Violation> {
    let lab = Subject::new(sequence);
    let mut violations = Vec::new();
    let trial = Trial {
        sequence,
        lab,
        violations: &mut violations,
        steps: 0,
        settings: Settings::default(),
        former: Settings::default(),
        history: Vec::new(),
        versions: BTreeMap::new(),
        planned: BTreeSet::new(),
        is_converged: false,
        has_failed_run: false,
        fresh: BTreeMap::new(),
        data: BTreeMap::new(),
        ended_access: BTreeSet::new(),
        given_up: BTreeSet::new(),
    };

    // A command that hangs is a finding like any other: it is shrunk, and the search goes on.
    if let Err(panic) = catch_unwind(AssertUnwindSafe(|| trial.run())) {
        violations.push(Violation {
            summary: Law::Aborted.to_string(),
            details: panic.downcast_ref::<String>().cloned().unwrap_or_default(),
            steps: sequence.steps.len(),
            circumstances: BTreeSet::new(),
        });
    }
    violations
}

impl Trial<'_> {
    fn run(mut self) {
        self.prepare_hosts();
        let first = self.lab.snapshot();
        for step in &self.sequence.steps {
            self.steps += 1;
            if step.action == Action::Expire {
                return self.remove(&first, Self::expire);
            }
            self.take(step);
            self.check_data();
            self.write_data();
        }
        self.steps += 1;
        self.remove(&first, Self::down);
    }

    /// The clusters with which this one is compared get hosts that have had nothing.
    fn prepare_hosts(&self) {
        let first = self.sequence.steps.first().filter(|step| step.action == Action::Up(None));
        let settings = self.settings.edited(first.map_or(&[], |step| &step.edits));
        let parts = settings.0.iter().filter(|(setting, value)| !setting.contains('.') && **value == 1);
        for script in parts.filter_map(|(part, _)| model::part_of(part).host_has.as_deref()) {
            for node in [FIRST, SECOND] {
                self.lab.machine(node).unwrap().run(script).success();
            }
        }
    }

    fn take(&mut self, step: &Step) {
        match &step.action {
            Action::Up(fault) => self.apply(self.settings.edited(&step.edits), *fault),
            Action::Back | Action::Rollback => self.apply(self.former.clone(), None),
            Action::Hand(script) => self.change_by_hand(script),
            Action::Reboot => self.expect_no_change(|lab| lab.reboot(FIRST)),
            Action::Backup => self.lab.backup(),
            Action::Restore => {
                self.expect_no_change(Subject::restore);
                self.versions.clear();
                self.is_converged = false;
                if self.sequence.controller && !self.ended_access.is_empty() {
                    // Nothing shows that a pass of the controller has decided to do nothing.
                    std::thread::sleep(CONTROLLER_PASS);
                    self.check_access(Duration::ZERO, None);
                }
            }
            Action::Expire => unreachable!("it ends the sequence"),
        }
    }

    fn change_by_hand(&mut self, script: &str) {
        // An earlier refusal, or shrinking, may have taken the part away.
        if self.settings.value(model::part_name(script)) == 0 || !self.is_converged {
            return self.note_skipped("the node may lack what the script changes");
        }
        let before = self.lab.snapshot();
        self.lab.machine(FIRST).unwrap().run(model::script_of(script)).success();

        let has_changed = !self.lab.snapshot().differences_from(&before).is_empty();
        let drift = self.lab.muster("drift --detailed-exitcode --json");
        let is_reported = items(&drift.any_json()["findings"]).any(|finding| finding["node"] == FIRST);
        if has_changed && !(is_reported && drift.code == 2) {
            self.report(Law::Effect, format!("no drift after {script}"), last_lines(&drift));
        }
        // Until the next `up`, a reboot rightly leaves a disabled unit stopped.
        self.is_converged &= !script.ends_with(".disable");
    }

    fn note_skipped(&self, reason: &str) {
        crate::progress(&format!("skipped step {} of `{}`: {reason}", self.steps, self.sequence));
    }

    /// Runs a command that has no plan. A node that is not converged may fail it, or go on with its configuration.
    fn expect_no_change(&mut self, command: impl FnOnce(&mut Subject) -> Output) {
        let before = self.lab.snapshot();
        let status = self.lab.muster("status --json").any_json();
        let output = command(&mut self.lab);
        if self.is_converged {
            if output.code != 0 {
                self.report(Law::Refusal, "the command fails", last_lines(&output));
            }
            // Starting a service or mounting a file system again ends a change by hand, and loses nothing.
            let fresh = self.fresh_snapshot();
            // Only then does a kept mount leave /etc/fstab.
            let prunes = self.history.iter().any(|file| !file.0.is_empty() && file.prunes());
            self.expect_none(Law::Plan, |lab| {
                let after = lab.snapshot();
                let wrong = after.differences_from(&fresh);
                let mut changes = after.differences_from(&before);
                let mounts = changes.iter().filter_map(|change| change.fact.strip_prefix("mount "));
                let mounts: Vec<String> = mounts.map(str::to_owned).collect();
                let is_mounted = |change: &Difference| {
                    path_of(change).is_some_and(|path| mounts.iter().any(|mount| path.starts_with(mount)))
                };
                changes
                    .retain(|change| change.is_about_one_of(&wrong) || !(is_transient(change) || is_mounted(change)));

                // The mounts of the features are in memory. Nothing restores what is only kept there.
                let is_mount = |place: &str, path: &Path| before.has(place, &format!("mount {}", path.display()));
                let (in_memory, mut others): (Vec<_>, Vec<_>) = changes.into_iter().partition(|change| {
                    let path = path_of(change).or(change.fact.strip_prefix("mount ").map(Path::new));
                    let is_listed = !prunes && change.fact.starts_with("mount ");
                    let paths = path.filter(|_| !is_listed).into_iter().flat_map(Path::ancestors);
                    paths.filter(|path| path.starts_with("/srv")).any(|path| is_mount(&change.place, path))
                });
                others.extend(crate::laws::not_kept(&status, false, in_memory));
                others
            });
        }
        self.check_access(Duration::ZERO, None);
    }

    /// Waits for the end of access that has left the file, on all nodes but the one that cannot know.
    fn check_access(&mut self, limit: Duration, unreachable: Option<&str>) {
        let start = Instant::now();
        let remaining = wait_for("the end of access", PATIENCE, || {
            let snapshot = self.lab.snapshot();
            let mut remaining = self.ended_access.clone();
            remaining.retain(|access| Some(&*access.place) != unreachable && snapshot.has(&access.place, &access.fact));
            pause_unless(remaining.is_empty() || start.elapsed() >= limit).then_some(remaining)
        });

        let (mut passwords, others): (Vec<_>, Vec<_>) =
            remaining.into_iter().partition(|access| access.fact.starts_with("password "));
        if !passwords.is_empty() {
            // With `prune: false`, a user who stays in the file keeps a password that has left it, and it is listed.
            let status = self.lab.muster("status --json").any_json();
            passwords = crate::laws::not_kept(&status, self.settings.prunes(), passwords);
        }
        self.report_all(Law::Access, passwords.into_iter().chain(others));
    }

    fn check_data(&mut self) {
        let machines = self.lab.machines();
        for (node, folder) in self.data.clone() {
            let machine = machines.iter().find(|machine| machine.node == node);
            if !machine.is_some_and(|machine| machine.path(folder).join(DATA_FILE).exists()) {
                self.data.remove(&node);
                self.report(Law::Data, format!("lost {folder}"), node);
            }
        }
    }

    /// Writes data where the current file protects some.
    fn write_data(&mut self) {
        if self.settings.parts().any(|part| part.lifts_protection) {
            self.data.clear();
        } else if self.is_converged
            && let Some(folder) = self.settings.parts().find_map(|part| part.data.as_deref())
        {
            for machine in self.lab.machines().iter().filter(|machine| machine.node.starts_with("a-")) {
                fs_err::write(machine.path(folder).join(DATA_FILE), "rows").unwrap();
                self.data.insert(machine.node.clone(), folder);
            }
        }
    }

    /// The snapshot of another cluster that has had only the current file.
    fn fresh_snapshot(&mut self) -> Snapshot {
        if !self.fresh.contains_key(&self.settings) {
            let mut lab = Subject::new(self.sequence);
            lab.write_file(&self.settings, None);
            lab.up("").success();
            let snapshot = lab.with_probes(settled_snapshot(&lab, &self.settings));
            self.fresh.insert(self.settings.clone(), snapshot);
            lab.discard();
        }
        self.fresh[&self.settings].clone()
    }

    /// Reports the differences that last. Known and reported ones are not waited for, which would only cost time.
    fn expect_none(&mut self, law: Law, find: impl Fn(&Subject) -> Vec<Difference>) {
        let start = Instant::now();
        let differences = wait_for("effects that lag", PATIENCE, || {
            let mut differences = find(&self.lab);
            differences.retain(|it| !(matches!(law, Law::History | Law::Down) && self.is_given_up(it)));
            let lagging = differences.iter().filter(|difference| may_lag(difference));
            let mut violations = lagging.filter_map(|it| self.new_violation(law, it, it.details()));
            let are_known = violations.all(|violation| crate::known::entry_for(&violation).is_some());
            pause_unless(are_known || start.elapsed() > SETTLING_TIME).then_some(differences)
        });
        self.report_all(law, differences);
    }

    fn note_given_up_files(&mut self, output: &Output) {
        if self.sequence.steps[..self.steps].iter().any(|step| matches!(step.action, Action::Hand(_))) {
            let listed =
                output.stderr.lines().filter_map(|line| line.strip_prefix("remaining on ")?.split(": ").nth(1));
            self.given_up.extend(listed.filter(|path| path.starts_with("/etc/")).map(str::to_owned));
        }
    }

    fn is_given_up(&self, difference: &Difference) -> bool {
        let Some(path) = path_of(difference) else { return false };
        difference.place == FIRST && self.given_up.iter().any(|file| Path::new(file).starts_with(path))
    }

    fn report_all(&mut self, law: Law, differences: impl IntoIterator<Item = Difference>) {
        for difference in differences {
            self.report(law, &difference, difference.details());
        }
    }

    fn report(&mut self, law: Law, what: impl Display, details: String) {
        let violation = self.new_violation(law, what, details);
        self.violations.extend(violation);
    }

    /// Returns `None` for a violation that was reported already, in the circumstances in which it first appeared.
    fn new_violation(&self, law: Law, what: impl Display, details: String) -> Option<Violation> {
        let summary = format!("{law}: {what}");
        let is_new = !self.violations.iter().any(|other| other.summary == summary && other.details == details);
        is_new.then(|| Violation { summary, details, steps: self.steps, circumstances: self.circumstances() })
    }

    /// The words that `when` of a known failure can ask for.
    fn circumstances(&self) -> BTreeSet<String> {
        let mut words = BTreeSet::from([self.sequence.machines.to_string()]);
        words.extend(self.sequence.controller.then(|| "controller".to_owned()));

        let (earlier, rest) = self.sequence.steps.split_at(self.steps - 1);
        words.extend(earlier.iter().map(|step| format!("after:{}", step.action)));
        words.extend(rest.first().map(|step| format!("during:{}", step.action)));

        words.insert(if self.has_failed_run { "previous:failed" } else { "previous:succeeded" }.to_owned());
        words.extend(self.planned.iter().map(|verb| format!("planned:{verb}")));

        let settings: BTreeSet<&String> = self.history.iter().flat_map(|file| file.0.keys()).collect();
        for setting in settings {
            let values: Vec<usize> = self.history.iter().map(|file| file.value(setting)).collect();
            let distinct: BTreeSet<&usize> = values.iter().filter(|value| **value > 0).collect();
            let cases = [
                ("had", true),
                ("added", values.windows(2).any(|pair| pair[0] == 0 && pair[1] > 0)),
                ("changed", distinct.len() > 1),
                ("adding", matches!(values[..], [.., 0, new] if new > 0)),
                ("changing", matches!(values[..], [.., old, new] if old > 0 && new > 0 && old != new)),
                ("removed", self.settings.value(setting) == 0),
            ];
            words.extend(cases.iter().filter(|(_, holds)| *holds).map(|(word, _)| format!("{word}:{setting}")));
        }
        words
    }
}

/// Takes a snapshot when the first node has what the file must show, or when the time for that is over.
fn settled_snapshot(lab: &Subject, settings: &Settings) -> Snapshot {
    const WORKER: &str = "process muster worker";
    let start = Instant::now();
    wait_for("the effects of the file", PATIENCE, || {
        let snapshot = lab.snapshot();
        // Files are written by `up` itself, and probes run later.
        let is_settled =
            missing_effects(&snapshot, settings).all(|fact| fact.starts_with("file ") || fact.starts_with("probe "));
        // The controller starts the worker of each node on its own.
        let has_workers = !snapshot.has(FIRST, WORKER) || snapshot.has(SECOND, WORKER);
        pause_unless((is_settled && has_workers) || start.elapsed() > SETTLING_TIME).then_some(snapshot)
    })
}

fn missing_effects(snapshot: &Snapshot, settings: &Settings) -> impl Iterator<Item = &'static String> {
    settings.shown_facts().filter(|fact| !snapshot.has(FIRST, fact) && !snapshot.has(CLUSTER, fact))
}

fn path_of(difference: &Difference) -> Option<&Path> {
    difference.fact.strip_prefix("file ").or(difference.fact.strip_prefix("folder ")).map(Path::new)
}

/// Whether the fact is one of the running system, which a reboot builds anew.
fn is_transient(difference: &Difference) -> bool {
    ["mount ", "process ", "port ", "unit ", "hostname", "answer "].iter().any(|kind| difference.fact.starts_with(kind))
}

/// Whether the fact may change after the command that causes it has ended.
fn may_lag(difference: &Difference) -> bool {
    let by_services = [".service", "/etc/haproxy"].iter().any(|word| difference.fact.contains(word));
    by_services || difference.place == CLUSTER || is_transient(difference)
}

/// Returns its argument. Snapshots are too expensive for the short pauses of `wait_for`.
fn pause_unless(is_done: bool) -> bool {
    if !is_done {
        std::thread::sleep(Duration::from_secs(1));
    }
    is_done
}

/// The exit code of a command, and the end of its output.
fn last_lines(output: &Output) -> String {
    let mut lines: Vec<&str> = output.stderr.lines().rev().take(4).chain(output.stdout.lines().last()).collect();
    lines.extend(output.stdout.lines().find(|line| line.contains(r#""phase":"failed""#)));
    lines.reverse();
    format!("exit code {}: {:.900}", output.code, lines.join(" | "))
}
