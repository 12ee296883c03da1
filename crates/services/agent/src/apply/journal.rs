//! Records on disk which steps are done: a file with one JSON record per line. It is written completely when a document
//! starts, and appended to while the document is applied.
//!
//! The journal is flushed to disk when a document starts, when it ends and when the generation increases, but not after
//! each step. After a power loss, the steps of the last seconds may run again; a crash of only the agent or the node loses
//! nothing. A second file has the length at the last flush, so a journal that is shorter is known to be damaged.

use std::collections::BTreeMap;
use std::io::{self, BufRead as _, BufReader, Write as _};
use std::path::{Path, PathBuf};
use std::time::Duration;

use fs_err::os::unix::fs::OpenOptionsExt as _;
use muster_api::ConfigPhase;
use muster_types::Generation;
use serde::{Deserialize, Serialize};

use super::revocation::reserve;
use crate::node::records::{self, DamagedRecords, Loss};

const VERSION: u32 = 1;
pub(super) const FILE: &str = "journal";
const FLUSHED_FILE: &str = "journal.flushed";
/// Exists from the discovery of damage until the next document.
const LOST_FILE: &str = "journal.lost";
/// The file is rewritten when it has grown by this much.
const GROWTH_BYTES_MAX: u64 = 1 << 20;

/// Additional state of a step that is done.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct StepDetails {
    /// Position of the content in a file that was appended to.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) appended: Option<Appended>,
    /// A command of the document has changed the result of this step since, so it is not restored.
    #[serde(default, skip_serializing_if = "is_false")]
    pub(super) adjusted: bool,
    /// The same for single paths of a step that installs many, in sorted order.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(super) adjusted_paths: Vec<String>,
    /// The command ran for an earlier document, and no document with it has succeeded.
    #[serde(default, skip_serializing_if = "is_false")]
    pub(super) provisional: bool,
    /// The flags that the kernel showed for a mount, such as `rw,nosuid,dev,exec`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) mount_flags: Option<String>,
}

#[expect(clippy::trivially_copy_pass_by_ref, reason = "serde passes a reference")]
fn is_false(value: &bool) -> bool {
    !*value
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Appended {
    pub(super) offset: u64,
    pub(super) length: u64,
    pub(super) sha256: String,
}

/// A finished step, with the hash that it had then.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Done {
    pub(super) id: String,
    pub(super) hash: String,
    /// Id of the boot in which it was done.
    pub(super) boot: String,
    pub(super) duration_ms: u64,
    /// Whether the step changed anything.
    pub(super) changed: bool,
    /// Whether it was done for an earlier document.
    #[serde(default, skip_serializing_if = "is_false")]
    pub(super) carried: bool,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) detail: Option<String>,
    #[serde(default)]
    pub(super) memo: StepDetails,
}

/// A step that was started.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Started {
    pub(super) id: String,
    pub(super) hash: String,
    pub(super) boot: String,
    /// The process that runs the step, if any: its id and start time.
    #[serde(default)]
    pub(super) process: Option<(u32, u64)>,
    /// Shows after a crash how far the step got.
    #[serde(default)]
    pub(super) memo: StepDetails,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Failed {
    pub(super) id: String,
    pub(super) hash: String,
    pub(super) exit_code: Option<i32>,
    pub(super) duration_ms: u64,
    pub(super) message: String,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(tag = "r", rename_all = "snake_case")]
enum Record {
    /// The first record of the file.
    Head {
        v: u32,
        generation: Generation,
        hash: String,
        document: String,
        /// Time limit for commands without their own, if the owner set one.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        step_timeout_ms: Option<u64>,
    },
    Generation {
        generation: Generation,
    },
    /// The document is applied again.
    Resumed,
    Started(Started),
    Done(Done),
    Failed(Failed),
    /// A file that this step depends on is about to change, so the step has to run again.
    Due {
        id: String,
    },
    /// `boot`: id of the boot in which the document was last applied completely.
    Finished {
        phase: ConfigPhase,
        boot: String,
    },
}

/// The state according to the journal.
#[derive(Debug, Clone, Default)]
#[expect(clippy::struct_excessive_bools, reason = "the facts are independent")]
pub(super) struct Facts {
    pub(super) generation: Generation,
    /// Empty if there was no document yet.
    pub(super) hash: String,
    /// Time limit for commands without their own `timeout`, if the owner set one.
    pub(super) step_timeout: Option<Duration>,
    pub(super) done: BTreeMap<String, Done>,
    /// Steps that were started and have not ended, in order.
    pub(super) running: Vec<Started>,
    /// Notes of steps that were started and are not done, by id.
    pub(super) notes: BTreeMap<String, Started>,
    pub(super) failed: Option<Failed>,
    pub(super) finished: Option<(ConfigPhase, String)>,
    /// A finished document is being applied again; after a crash, this has to continue.
    pub(super) repairs: bool,
    /// Whether the document was applied completely at some time.
    pub(super) has_succeeded: bool,
    /// The owner has not seen the document succeed, as after a killed run. The journal does not store this.
    pub(super) is_unrecorded: bool,
    /// The journal was damaged, so more steps may be done than it shows.
    pub(super) has_lost_records: bool,
}

impl Facts {
    fn take(&mut self, record: Record) {
        match record {
            Record::Head { generation, hash, step_timeout_ms, .. } => {
                (self.generation, self.hash) = (generation, hash);
                self.step_timeout = step_timeout_ms.map(Duration::from_millis);
            }
            Record::Generation { generation } => self.generation = self.generation.max(generation),
            Record::Resumed => (self.finished, self.failed) = (None, None),
            Record::Started(started) => {
                if started.memo.appended.is_some() {
                    self.notes.insert(started.id.clone(), started.clone());
                }
                self.running.retain(|other| other.id != started.id);
                self.running.push(started);
            }
            Record::Done(done) => {
                self.running.retain(|other| other.id != done.id);
                self.notes.remove(&done.id);
                self.done.insert(done.id.clone(), done);
            }
            Record::Failed(failed) => {
                self.running.clear();
                self.failed = Some(failed);
            }
            Record::Due { id } => {
                self.done.remove(&id);
                self.repairs |= self.finished.take().is_some();
            }
            Record::Finished { phase, boot } => {
                self.running.clear();
                self.repairs = false;
                self.has_succeeded |= phase == ConfigPhase::Done;
                self.finished = Some((phase, boot));
            }
        }
    }

    /// Whether a command belongs only to failed or killed runs. Taking it back does not cost the machine.
    pub(super) fn is_provisional(&self, command: &Done) -> bool {
        let has_failed = matches!(self.finished, Some((ConfigPhase::Failed, _)));
        let is_new = !command.carried && (has_failed || self.is_unrecorded);
        (!self.has_succeeded || self.is_unrecorded) && (command.memo.provisional || is_new)
    }

    /// The record of a step, if it is done with this hash.
    pub(super) fn done(&self, id: &str, hash: &str) -> Option<&Done> {
        self.done.get(id).filter(|done| done.hash == hash)
    }
}

/// The initial content of a document's journal.
#[derive(Debug, Default)]
pub(super) struct Opening {
    pub(super) generation: Generation,
    pub(super) hash: String,
    pub(super) document: String,
    pub(super) step_timeout: Option<Duration>,
    /// Steps of the document that are already done.
    pub(super) carried: Vec<Done>,
    pub(super) notes: Vec<Started>,
}

/// The journal of a document that has not started yet, on disk next to the current one.
#[derive(Debug)]
pub(super) struct Opened {
    path: PathBuf,
    length: u64,
    facts: Facts,
}

impl Opening {
    /// Flushes to disk. The path must be next to the journal and not be used by anyone else.
    pub(super) fn write(self, path: PathBuf) -> io::Result<Opened> {
        let Self { generation, hash, document, step_timeout, carried, notes } = self;
        let step_timeout_ms = step_timeout.and_then(|span| u64::try_from(span.as_millis()).ok());
        let mut facts = Facts::default();
        let head = Record::Head { v: VERSION, generation, hash, document, step_timeout_ms };
        let mut text = line(&head)?;
        facts.take(head);
        for record in carried.into_iter().map(Record::Done).chain(notes.into_iter().map(Record::Started)) {
            text.extend(line(&record)?);
            facts.take(record);
        }
        // Never reuses an existing file: an earlier request whose client disconnected may still be writing to it.
        match fs_err::remove_file(&path) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
            _ => {}
        }
        let mut file = fs_err::OpenOptions::new().write(true).create_new(true).mode(0o600).open(&path)?;
        file.write_all(&text)?;
        file.sync_data()?;
        Ok(Opened { path, length: text.len() as u64, facts })
    }
}

#[derive(Debug)]
pub(super) struct Journal {
    path: PathBuf,
    file: fs_err::File,
    length: u64,
    /// Length of the file when it was last written completely.
    begun: u64,
    facts: Facts,
}

impl Journal {
    /// Opens the journal and returns its document. An incomplete last line, as left by a crash, is removed. A damaged journal is
    /// used as far as it is readable.
    pub(super) fn open(folder: &Path) -> io::Result<(Self, Option<String>)> {
        let path = folder.join(FILE);
        let mut facts = Facts::default();
        let mut document = None;
        let mut good = 0;
        match fs_err::File::open(&path) {
            Ok(file) => good = replay(file, &mut facts, &mut document)?,
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Err(error) => return Err(error),
        }
        let flushed: Option<u64> = records::read_or_ignore(&folder.join(FLUSHED_FILE));
        let is_unreadable = good == 0 && fs_err::metadata(&path).is_ok_and(|found| found.len() > 0);
        if is_unreadable || flushed.is_some_and(|flushed| good < flushed) {
            note_damage(folder, good == 0)?;
        }
        facts.has_lost_records = folder.join(LOST_FILE).try_exists()?;
        let file = open_append(&path)?;
        if file.metadata()?.len() > good {
            tracing::warn!(path = %path.display(), "removing an incomplete record at the end of the journal");
            file.set_len(good)?;
        }
        let journal = Self { path, file, length: good, begun: good, facts };
        if flushed.unwrap_or(0) != good {
            journal.flush().unwrap_or_else(|error| tracing::warn!(%error, "cannot flush the journal"));
        }
        Ok((journal, document))
    }

    /// The same without any change, for a process that is not the agent. Each write to this journal fails.
    pub(super) fn read(folder: &Path) -> io::Result<(Self, Option<String>)> {
        let path = folder.join(FILE);
        let (mut facts, mut document) = (Facts::default(), None);
        let length = match fs_err::File::open(&path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => 0,
            file => replay(file?, &mut facts, &mut document)?,
        };
        facts.has_lost_records = folder.join(LOST_FILE).try_exists()?;
        Ok((Self { path, file: fs_err::File::open("/dev/null")?, length, begun: length, facts }, document))
    }

    pub(super) fn facts(&self) -> &Facts {
        &self.facts
    }

    /// Reads the text of the current document.
    pub(super) fn document(&self) -> io::Result<String> {
        let mut document = None;
        replay(fs_err::File::open(&self.path)?, &mut Facts::default(), &mut document)?;
        if document.is_none() && !self.facts.hash.is_empty() {
            return Err(records::damage(&self.path));
        }
        Ok(document.unwrap_or_default())
    }

    /// Whether the file still has the length that this agent has given it.
    pub(super) fn has_its_length(&self) -> bool {
        fs_err::metadata(&self.path).is_ok_and(|found| found.len() == self.length)
    }

    /// The same, and all its records are readable.
    pub(super) fn is_intact(&self) -> bool {
        let readable = fs_err::File::open(&self.path).and_then(|file| replay(file, &mut Facts::default(), &mut None));
        !self.facts.has_lost_records && self.has_its_length() && readable.is_ok_and(|length| length == self.length)
    }

    /// Switches to another document. A newer generation may have arrived while its journal was being written.
    pub(super) fn begin(&mut self, opened: Opened) -> io::Result<()> {
        let Opened { path, length, facts } = opened;
        records::remove(&self.path.with_file_name(FLUSHED_FILE))?;
        fs_err::rename(path, &self.path)?;
        // Otherwise a power loss could bring back the old file, and with it an older generation.
        fs_err::File::open(self.path.parent().unwrap_or(Path::new(".")))?.sync_all()?;
        self.file = open_append(&self.path)?;
        (self.length, self.begun) = (length, length);
        self.note_flushed();
        let former = std::mem::replace(&mut self.facts, facts);
        if self.facts.hash.is_empty() {
            self.facts.has_lost_records = former.has_lost_records;
        } else if former.has_lost_records {
            records::remove(&self.path.with_file_name(LOST_FILE))?;
        }
        self.raise(former.generation)
    }

    /// The path of a file that can replace the journal.
    pub(super) fn beside(&self, ending: &str) -> PathBuf {
        self.path.with_extension(ending)
    }

    pub(super) fn raise(&mut self, generation: Generation) -> io::Result<()> {
        if generation > self.facts.generation {
            // The first record of a file must contain a document; without one, there is nothing to protect yet.
            if self.facts.hash.is_empty() {
                return self.begin(Opening { generation, ..Opening::default() }.write(self.beside("new"))?);
            }
            self.append(Record::Generation { generation })?;
            self.flush()?;
        }
        Ok(())
    }

    pub(super) fn resumed(&mut self) -> io::Result<()> {
        self.append(Record::Resumed)
    }

    pub(super) fn started(&mut self, started: Started) -> io::Result<()> {
        self.append(Record::Started(started))
    }

    pub(super) fn done(&mut self, done: Done) -> io::Result<()> {
        self.append(Record::Done(done))
    }

    /// Marks a step as not done.
    pub(super) fn due(&mut self, id: &str) -> io::Result<()> {
        if self.facts.done.contains_key(id) {
            self.append(Record::Due { id: id.to_owned() })?;
        }
        Ok(())
    }

    pub(super) fn failed(&mut self, failed: Failed) -> io::Result<()> {
        self.append(Record::Failed(failed))
    }

    pub(super) fn finished(&mut self, phase: ConfigPhase, boot: &str) -> io::Result<()> {
        let is_long = self.length - self.begun > GROWTH_BYTES_MAX;
        if is_long && self.facts.failed.is_none() && phase == ConfigPhase::Done && self.is_intact() {
            self.compact()?;
        }
        self.append(Record::Finished { phase, boot: boot.to_owned() })?;
        self.flush()
    }

    fn flush(&self) -> io::Result<()> {
        self.file.sync_data()?;
        self.note_flushed();
        Ok(())
    }

    /// If this is lost, an earlier length or none stays, which only hides some damage.
    fn note_flushed(&self) {
        let path = self.path.with_file_name(FLUSHED_FILE);
        if let Err(error) = muster_stdx::write_whole(&path, format!("{}\n", self.length).as_bytes(), 0o600) {
            tracing::warn!(%error, "cannot record the length of the journal");
        }
    }

    /// Rewrites the file with the current state only. Otherwise the journal of a document that is checked and repaired for
    /// years would keep growing.
    fn compact(&mut self) -> io::Result<()> {
        let document = self.document()?;
        let Facts { generation, hash, step_timeout, done, notes, .. } = self.facts.clone();
        let (carried, notes) = (done.into_values().collect(), notes.into_values().collect());
        let opening = Opening { generation, hash, document, step_timeout, carried, notes };
        self.begin(opening.write(self.beside("new"))?)
    }

    fn append(&mut self, record: Record) -> io::Result<()> {
        let line = line(&record)?;
        if let Err(error) = self.file.write_all(&line) {
            // A partial line would make the next one unreadable. The first error is the one to report.
            self.file.set_len(self.length).ok();
            return Err(error);
        }
        self.length += line.len() as u64;
        self.facts.take(record);
        Ok(())
    }
}

/// Needs no free space, since a full disk must not keep the agent from starting.
fn note_damage(folder: &Path, has_lost_document: bool) -> io::Result<()> {
    let path = folder.join(FILE);
    // Without the document, nothing tells which of its files give access.
    let loss = if has_lost_document { Loss::Access } else { Loss::Other };
    let damaged = DamagedRecords::of(folder);
    let copied = damaged.keep_copy(&path, &fs_err::read(&path).unwrap_or_default(), loss).or_else(|_| {
        let _space = reserve::release(folder);
        damaged.keep_copy(&path, &[], loss)
    });
    copied.unwrap_or_else(|error| tracing::error!(%error, "cannot keep a copy of the damaged journal"));

    let flushed = folder.join(FLUSHED_FILE);
    fs_err::rename(if flushed.try_exists()? { flushed } else { path }, folder.join(LOST_FILE))?;
    fs_err::File::open(folder)?.sync_all()
}

fn open_append(path: &Path) -> io::Result<fs_err::File> {
    muster_stdx::append_private(path)
}

fn line(record: &Record) -> io::Result<Vec<u8>> {
    let mut line = serde_json::to_vec(record)?;
    line.push(b'\n');
    Ok(line)
}

/// Reads records up to the first incomplete one; returns the number of valid bytes.
fn replay(file: fs_err::File, facts: &mut Facts, document: &mut Option<String>) -> io::Result<u64> {
    let mut reader = BufReader::new(file);
    let mut good = 0;
    let mut line = Vec::new();
    loop {
        line.clear();
        let count = reader.read_until(b'\n', &mut line)?;
        if line.last() != Some(&b'\n') {
            return Ok(good);
        }
        match (serde_json::from_slice(&line), good) {
            (Ok(Record::Head { v: VERSION, generation, hash, document: text, step_timeout_ms }), 0) => {
                *document = (!hash.is_empty()).then_some(text);
                facts.take(Record::Head { v: VERSION, generation, hash, document: String::new(), step_timeout_ms });
            }
            (Err(_) | Ok(Record::Head { .. }), _) | (Ok(_), 0) => return Ok(good),
            (Ok(record), _) => facts.take(record),
        }
        good += count as u64;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_journal_does_not_grow_for_ever() {
        let folder = tempfile::tempdir().unwrap();
        let (mut journal, document) = Journal::open(folder.path()).unwrap();
        assert_eq!(document, None);
        let (hash, document) = ("hash".to_owned(), "text".to_owned());
        let opening = Opening { generation: Generation(3), hash, document, ..Opening::default() };
        journal.begin(opening.write(journal.beside("new")).unwrap()).unwrap();
        let done = |number: u32| Done {
            id: format!("step-{}", number % 10),
            hash: "x".repeat(64),
            boot: "boot".to_owned(),
            duration_ms: u64::from(number),
            changed: true,
            carried: false,
            detail: None,
            memo: StepDetails::default(),
        };
        for number in 0..20_000 {
            journal.done(done(number)).unwrap();
            if number % 1000 == 999 {
                journal.finished(ConfigPhase::Done, "boot").unwrap();
            }
        }
        assert!(fs_err::metadata(folder.path().join(FILE)).unwrap().len() < 2 * GROWTH_BYTES_MAX);
        drop(journal);
        let (journal, document) = Journal::open(folder.path()).unwrap();
        let facts = journal.facts();
        assert_eq!((document.as_deref(), facts.generation, facts.done.len()), (Some("text"), Generation(3), 10));
        assert_eq!(facts.done("step-9", &"x".repeat(64)).unwrap().duration_ms, 19_999);
        assert_eq!(facts.finished, Some((ConfigPhase::Done, "boot".to_owned())));
    }
}
