//! Changes single lines of a file, and gives it the former ones back.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::os::unix::fs::{FileExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};

use async_trait::async_trait;
use muster_api::Difference;
use muster_api::Notice;
use muster_cloudinit::host::places::{is_drop_in, is_vital};
use muster_cloudinit::{
    Ambiguous, Item, LineChange, LineFile, LineHistory, LineRule, LineUndo, Lines, RemovedLines, StepKind,
};
use serde::{Deserialize, Serialize};

use crate::apply::journal::StepDetails;
use crate::apply::shell::SHELL;
use crate::apply::steps::context::blocking;
use crate::apply::steps::files::{Ids, resolve};
#[cfg(test)]
use crate::apply::steps::kinds::Sample;
use crate::apply::steps::kinds::line_differences;
use crate::apply::steps::kinds::software::installed::save;
use crate::apply::steps::kinds::{Applies, Forecast, Observation, unless};
use crate::apply::steps::safe_path::SafePath;
use crate::apply::steps::undo::takeover::{self, SetAside, Verdict};
use crate::apply::steps::undo::{Assessment, Ledger, Undoer};
use crate::apply::steps::{Applied, Context, Machine, StepError, files};
use crate::apply::subprocess;

/// Later versions must be able to read it.
#[derive(PartialEq, Serialize, Deserialize)]
struct Record {
    /// Where links led when the file was written.
    target: PathBuf,
    history: LineHistory,
}

/// A file before and after all rules of its step.
struct Edited {
    path: PathBuf,
    mode: u32,
    old: Vec<u8>,
    new: Vec<u8>,
    /// One for each rule.
    changes: Vec<LineChange>,
    /// The number of new rules whose lines the file has already.
    taken_over: usize,
}

/// The files of lines that are assessed or undone together. Each is read once, and written once.
#[derive(Default)]
pub(in crate::apply) struct LineFiles(BTreeMap<PathBuf, Option<OpenFile>>);

struct OpenFile {
    lines: LineFile,
    mode: u32,
    has_changed: bool,
    /// The host's own lines that have left it, by the ids of their rules.
    taken_out: Vec<(String, RemovedLines)>,
}

#[async_trait]
impl Applies for Lines {
    fn observe(&self, machine: &Machine, _: Option<&StepDetails>) -> Observation {
        let edited = match Edited::new(machine, self) {
            Err(StepError::Missing { .. }) => {
                return Ok(vec![Difference::new(&self.path, "gets its lines when it exists")]);
            }
            edited => edited?,
        };
        if edited.mode & 0o004 == 0 {
            return Ok(unless(
                edited.old == edited.new,
                &self.path,
                "its lines change, and are not shown because it is private",
            ));
        }
        let differences = edited.changes.iter().flat_map(|change| {
            let added: Vec<String> =
                String::from_utf8_lossy(&change.added.concat()).lines().map(str::to_owned).collect();
            line_differences(&self.path, "the line", &change.removed.concat(), &added)
        });
        Ok(differences.collect())
    }

    fn forecast(&self, machine: &Machine) -> Forecast {
        let edited = Edited::new(machine, self);
        let overridden = edited.iter().flat_map(|edited| edited.overridden_in_sshd(machine));
        let item = format!("lines:{}", self.path);
        let mut notices: Vec<Notice> = overridden.map(|effect| Notice::new(item.clone(), effect)).collect();
        if Ledger::of(machine).is_some() && edited.as_ref().is_ok_and(|edited| edited.taken_over > 0) {
            notices
                .push(Notice { item, ..takeover::notice(&Item::File(self.path.clone()), "lines that the file has") });
        }
        Forecast { notices, ..Forecast::of_checks([edited.and_then(|edited| edited.validate(self))]) }
    }

    async fn apply(&self, context: &mut Context<'_>) -> Result<Applied, StepError> {
        let machine = context.machine;
        let (own, step) = (machine.clone(), self.clone());
        blocking(move || Edited::new(&own, &step)?.validate(&step)).await?;

        // Its owner may have changed the file meanwhile.
        let edited = Edited::new(machine, self)?;
        for warning in edited.overridden_in_sshd(machine) {
            machine.warn(warning);
        }
        let ledger = Ledger::on(machine);
        if edited.changes.iter().any(|change| change.overwrites_edit) {
            ledger.report_saved(&edited.path, &save(machine, &edited.path, &edited.path)?)?;
        }
        for (rule, change) in self.rules.iter().zip(edited.changes) {
            let key = key(&self.path, &rule.id());
            let record = Record { target: edited.path.clone(), history: change.history };
            if ledger.record(&key)?.as_ref() != Some(&record) {
                ledger.put_record(&key, &record)?;
            }
        }
        files::write(machine, &edited.path, &edited.new, (edited.mode, Ids::UNCHANGED)).map(Applied::changed)
    }

    #[cfg(test)]
    fn sample() -> Sample {
        Sample {
            documents: [
                "steps: [{kind: lines, name: /srv/conf, lines: [{match: '^#a', line: a=1}, {key: b, absent: true}]}]",
                "steps: [{kind: lines, name: /srv/conf, lines: [{match: '^#a', line: a=2}, {section: s, key: c, value: 3}]}]",
            ],
            setup: r"printf '#a=0\nb=0\nz' > srv/conf",
            existing: r"printf '#a=5\r\nb=0\r\nz\r\n' > srv/conf",
            by_hand: "sed -i s/c=3/c=4/ srv/conf",
            probe: "cat srv/conf",
            shows: ["a=1 z", "a=2 b=0 z [s] c=3"],
            kept: &[],
        }
    }
}

impl Edited {
    fn new(machine: &Machine, step: &Lines) -> Result<Self, StepError> {
        let path = resolve(machine, &step.path)?;
        let (old, mode) = read(&path)?.ok_or_else(|| StepError::Missing { path: step.path.clone() })?;
        if old.contains(&0) {
            return Err(StepError::NoText { path });
        }

        let ledger = Ledger::on(machine);
        let mut known = Vec::new();
        for rule in &step.rules {
            let record = ledger.record::<Record>(&key(&step.path, &rule.id()))?;
            known.push(record.filter(|record| record.target == path).map(|record| record.history));
        }

        let mut file = LineFile::new(&old);
        let returned = put_back(machine, &path, step, &known, &mut file)?;
        let unclear =
            |reason: Ambiguous| StepError::UnclearLines { path: step.path.clone(), reason: reason.to_string() };
        let mut changes = file.apply(&step.rules, &known).map_err(unclear)?;
        for at in &returned {
            changes[*at].removed.clear();
        }
        let new_rules = changes.iter().zip(&known).filter(|(_, history)| history.is_none());
        let taken_over =
            new_rules.filter(|(change, _)| !change.added.is_empty() && change.added == change.removed).count();
        Ok(Self { path, mode, old, new: file.content(), changes, taken_over })
    }

    /// sshd takes the first value of most keys, and includes other files before its own lines.
    fn overridden_in_sshd(&self, machine: &Machine) -> Vec<String> {
        const REPEATABLE: [&str; 9] = [
            "acceptenv",
            "allowgroups",
            "allowusers",
            "denygroups",
            "denyusers",
            "hostcertificate",
            "hostkey",
            "listenaddress",
            "port",
        ];
        if self.path != machine.inside("/etc/ssh/sshd_config") {
            return Vec::new();
        }
        let settings = crate::resources::sshd_settings::read(machine.root());
        let lines = self.changes.iter().flat_map(|change| {
            change.added.iter().take_while(|line| !line.trim_ascii().to_ascii_lowercase().starts_with(b"match "))
        });
        let overridden = lines.filter_map(|line| {
            let (key, value) = str::from_utf8(line).ok()?.trim().split_once([' ', '\t', '='])?;
            let first =
                settings.iter().find(|setting| !setting.is_conditional && setting.keyword.eq_ignore_ascii_case(key))?;
            let differs = first.file != self.path
                && first.arguments.join(" ") != value.trim()
                && !REPEATABLE.contains(&first.keyword.as_str());
            differs.then(|| format!("`{key}` has no effect while {} sets it first", first.file.display()))
        });
        overridden.collect()
    }

    fn validate(&self, step: &Lines) -> Result<(), StepError> {
        for validator in step.validators.iter().filter(|_| self.old != self.new) {
            let copy = tempfile::NamedTempFile::new();
            let copy = copy.and_then(|copy| copy.as_file().write_all_at(&self.new, 0).map(|()| copy));
            let copy = copy.map_err(StepError::write(&std::env::temp_dir()))?;
            let mut command = subprocess::command(Path::new(SHELL), &["-c", include_str!("validate.sh")]);
            command.env("MUSTER_FILE", &self.path).env("MUSTER_VALIDATOR", validator.expose());
            command.arg(copy.path());
            if let Err(StepError::Program { source, .. }) = subprocess::output_of(command) {
                let output = if self.mode & 0o004 == 0 {
                    "its output may quote this private file".to_owned()
                } else {
                    source.to_string()
                };
                return Err(StepError::Rejected {
                    path: step.path.clone(),
                    output: format!("{:.400}", output.replace('\n', "; ")),
                });
            }
        }
        Ok(())
    }
}

/// Gives the file the host's lines again whose rules return to the document, since their place may matter. Returns the
/// positions of those rules.
fn put_back(
    machine: &Machine,
    path: &Path,
    step: &Lines,
    known: &[Option<LineHistory>],
    file: &mut LineFile,
) -> Result<Vec<usize>, StepError> {
    let new_rules = step.rules.iter().enumerate().filter(|(at, _)| known[*at].is_none());
    let new_rules: BTreeMap<String, usize> = new_rules.map(|(at, rule)| (rule.id(), at)).collect();
    if new_rules.is_empty() {
        return Ok(Vec::new());
    }
    let set_aside = SetAside::read(machine)?;
    let returning = set_aside.texts_of(path).filter_map(|(id, lines)| Some((*new_rules.get(id)?, lines)));
    Ok(returning.filter(|(_, lines)| lines.put_back(file)).map(|(at, _)| at).collect())
}

/// `None` unless the host had the line before its rule, and taking the rule back would leave it there.
fn verdict_on(undoer: &Undoer<'_>, path: &str, history: &LineHistory, file: &LineFile) -> Option<Verdict> {
    if !undoer.occasion.ends_takeover(undoer.machine) || !history.is_taken_over() || !history.is_in(file) {
        return None;
    }
    let mut wanted = undoer.wanted.iter().flat_map(|step| match &step.kind {
        StepKind::Lines(lines) if lines.path == path => lines.rules.as_slice(),
        _ => &[],
    });
    if wanted.clone().any(|rule| history.is_continued_by(rule, file)) {
        return None;
    }

    let is_new =
        |rule: &LineRule| matches!(Ledger::on(undoer.machine).record::<Record>(&key(path, &rule.id())), Ok(None));
    // The former text of an edited line must go, since it could override the new one.
    if is_drop_in(path) || !history.is_setting() && (!is_vital(path) || wanted.any(is_new)) {
        return Some(Verdict::Delete);
    }
    (history.assess(file) == LineUndo::ChangesNothing).then_some(Verdict::Stay(takeover::STAYS))
}

/// The content and the mode.
fn read(path: &Path) -> Result<Option<(Vec<u8>, u32)>, StepError> {
    let Some(spot) = SafePath::find(path)? else { return Ok(None) };
    let Some(found) = spot.found()? else { return Ok(None) };
    if spot.is_untrusted(&found) {
        return Err(StepError::Shared { path: path.to_owned() });
    }
    Ok(files::read(path)?.map(|content| (content, found.mode() & 0o7777)))
}

impl LineFiles {
    pub(in crate::apply) fn assess(
        &mut self,
        undoer: &Undoer<'_>,
        path: &str,
        rule: &str,
    ) -> Result<Assessment, StepError> {
        let Some((history, file)) = self.open(undoer, path, rule)? else { return Ok(Assessment::Gone) };
        match verdict_on(undoer, path, &history, &file.lines) {
            Some(Verdict::Delete) => {
                let effect = "the host had this line before the cluster; it is removed, and a copy is kept in \
                              /var/backups/muster";
                return Ok(undoer.take_out_unless_shared(path, effect));
            }
            Some(Verdict::Stay(reason)) => return Ok(Assessment::Stays(reason)),
            None => {}
        }
        Ok(match history.assess(&file.lines) {
            LineUndo::Edited => Assessment::Stays("the line was changed after the cluster wrote it"),
            LineUndo::ChangesNothing => Assessment::Gone,
            LineUndo::ChangesFile => undoer.unless_shared(path, "the line becomes as it was before"),
        })
    }

    /// The node's file changes with `write`.
    pub(in crate::apply) fn undo(&mut self, undoer: &Undoer<'_>, path: &str, rule: &str) -> Result<(), StepError> {
        let Some((history, file)) = self.open(undoer, path, rule)? else { return Ok(()) };
        if verdict_on(undoer, path, &history, &file.lines) == Some(Verdict::Delete) {
            file.taken_out.extend(history.take_out(&mut file.lines).map(|lines| (rule.to_owned(), lines)));
            file.has_changed = true;
        } else {
            file.has_changed |= history.undo(&mut file.lines) == LineUndo::ChangesFile;
        }
        Ok(())
    }

    pub(in crate::apply) async fn write(self, undoer: &Undoer<'_>) -> Result<(), StepError> {
        for (target, file) in self.0 {
            let Some(file) = file.filter(|file| file.has_changed) else { continue };
            undoer.remove_temporary_files(&target);
            if !file.taken_out.is_empty() {
                SetAside::add_texts(undoer.machine, &target, file.taken_out)?;
            }
            files::write(undoer.machine, &target, &file.lines.content(), (file.mode, Ids::UNCHANGED))?;
            undoer.after_change(&target).await?;
        }
        Ok(())
    }

    /// `None` if the rule has no record, or its file is gone.
    fn open(
        &mut self,
        undoer: &Undoer<'_>,
        path: &str,
        rule: &str,
    ) -> Result<Option<(LineHistory, &mut OpenFile)>, StepError> {
        let Some(Record { target, history }) = Ledger::on(undoer.machine).record::<Record>(&key(path, rule))? else {
            return Ok(None);
        };
        let file = match self.0.entry(target) {
            Entry::Occupied(known) => known.into_mut(),
            Entry::Vacant(new) => {
                let found = read(new.key())?;
                new.insert(found.map(|(text, mode)| OpenFile {
                    lines: LineFile::new(&text),
                    mode,
                    has_changed: false,
                    taken_out: Vec::new(),
                }))
            }
        };
        Ok(file.as_mut().map(|file| (history, file)))
    }
}

pub(in crate::apply) fn key(path: &str, rule: &str) -> String {
    format!("line {rule} of {path}")
}
