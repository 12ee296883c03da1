//! Fetches the inputs of a run, runs it, and stores its outputs. This program makes the transfers in a process of its own, which is
//! limited and stopped like the task.

use std::collections::BTreeSet;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Instant, SystemTime};

use muster_task::{BundledFile, DataFile, Outcome, SharedFile, Stream, TaskSpec};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use crate::kept_folders::Content;
use crate::output::{Collector, Quiet};
use crate::run_folder::{RunFolder, mount_point};
use crate::shortage::{not_started, retry_on_shortage};
use crate::slot::{Assignment, Finished, Program, Slot};

/// The program must fetch or store the files in `DATA_VARIABLE` for this command, and print its `SharedFile`s as JSON.
const DATA_COMMAND: &str = "task-data";
/// Has a `Staging` as JSON. Arguments would show signed URLs to all users.
pub const DATA_VARIABLE: &str = "MUSTER_TASK_DATA";
const REPORT_BYTES_MAX: usize = 16 << 20;
/// Copying an input of this machine up to this size costs less than starting a process for it.
const SMALL_INPUT_BYTES_MAX: u64 = 1 << 20;
const SUCCESS: Outcome = Outcome::Exited { code: 0 };

/// The files that one process fetches or stores.
#[derive(Debug, Serialize, Deserialize)]
pub struct Staging {
    pub files: Vec<StagedFile>,
    /// Where the container of the run has its folder.
    pub mount: Option<String>,
    /// Whether the folder has other files than those of this run.
    pub is_in_shared_folder: bool,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct StagedFile {
    pub file: DataFile,
    /// In an array of several items: the file before the item was filled in.
    pub pattern: Option<DataFile>,
}

/// A run with files.
pub(crate) struct StagedRun<'a> {
    /// With its item filled in.
    assignment: &'a Assignment,
    inputs: Vec<StagedFile>,
    outputs: Vec<StagedFile>,
    until: Option<Instant>,
}

/// The outputs that the runs of a worker are writing in shared folders.
#[derive(Debug, Default)]
pub(crate) struct OutputsInUse(Mutex<BTreeSet<PathBuf>>);

struct Reservation<'a> {
    all: &'a OutputsInUse,
    paths: &'a [PathBuf],
}

impl StagedFile {
    /// Whether each item of an array has another URL for it.
    pub fn is_of_one_item(&self) -> bool {
        self.pattern.as_ref().is_some_and(|pattern| pattern.url != self.file.url)
    }
}

impl<'a> StagedRun<'a> {
    /// `written`: the task before the item was filled in.
    pub(crate) fn new(assignment: &'a Assignment, written: &TaskSpec, until: Option<Instant>) -> Self {
        let is_one_of_many =
            assignment.run.value.is_some() && written.items.as_ref().is_none_or(|items| items.count() > 1);
        let staged = |files: &[DataFile], patterns: &[DataFile]| -> Vec<StagedFile> {
            let pairs = files.iter().cloned().zip(patterns);
            pairs.map(|(file, pattern)| StagedFile { file, pattern: is_one_of_many.then(|| pattern.clone()) }).collect()
        };
        let mut inputs = staged(&assignment.spec.inputs, &written.inputs);
        let outputs = staged(&assignment.spec.outputs, &written.outputs);
        // An input that receives the outputs is meant to change, so the items need not agree on it.
        for input in &mut inputs {
            if outputs.iter().any(|output| Path::new(&output.file.url).starts_with(&input.file.url)) {
                input.pattern = None;
            }
        }
        Self { assignment, inputs, outputs, until }
    }

    /// Reads the small inputs of this item that are files of this machine, and leaves the others to be fetched.
    fn take_small_inputs(&mut self) -> Vec<BundledFile> {
        let read = |input: &StagedFile| {
            let path = input.file.url.strip_prefix("file://").filter(|path| path.starts_with('/'))?;
            let metadata = fs_err::metadata(path).ok().filter(std::fs::Metadata::is_file)?;
            let content = muster_stdx::read_at_most(fs_err::File::open(path).ok()?, SMALL_INPUT_BYTES_MAX).ok()??;
            let mut file = BundledFile::new(&input.file.path, content);
            file.is_executable |= metadata.mode() & 0o100 != 0;
            Some(file)
        };
        let mut files = Vec::new();
        self.inputs.retain(|input| !input.is_of_one_item() || read(input).map(|file| files.push(file)).is_none());
        files
    }
}

impl OutputsInUse {
    fn reserve<'a>(&'a self, paths: &'a [PathBuf]) -> (Outcome, Option<Reservation<'a>>) {
        let mut all = self.0.lock();
        if let Some(path) = paths.iter().find(|path| all.contains(*path)) {
            return (Outcome::NoResources { message: format!("another run is writing {}", path.display()) }, None);
        }
        all.extend(paths.iter().cloned());
        (SUCCESS, Some(Reservation { all: self, paths }))
    }
}

impl Drop for Reservation<'_> {
    fn drop(&mut self) {
        self.all.0.lock().retain(|path| !self.paths.contains(path));
    }
}

/// Changes whenever a file is written. `None` for a folder, or if there is no file.
fn version(path: &Path) -> Option<(u64, i64, i64)> {
    let metadata = path.metadata().ok().filter(std::fs::Metadata::is_file)?;
    Some((metadata.ino(), metadata.ctime(), metadata.ctime_nsec()))
}

impl Slot {
    pub(crate) fn run_in_own_folder(
        &mut self,
        mut staged: StagedRun<'_>,
        [stdout, stderr]: [&mut Collector<'_>; 2],
    ) -> (Outcome, Finished) {
        let spec = &*staged.assignment.spec;
        // The worker must not read files for another account.
        let small = if self.shared.user.is_none() { staged.take_small_inputs() } else { Vec::new() };
        let own = match RunFolder::new(self.shared.user.as_ref(), spec.files.iter().chain(&small)) {
            Ok(own) => own,
            Err(error) => {
                return (not_started(format!("cannot create its folder: {error}"), &error), Finished::default());
            }
        };
        let inputs = match self.fetch(&staged, &own.path, stderr) {
            Ok(inputs) => inputs,
            Err(outcome) => return (outcome, Finished::default()),
        };
        let fetched_at = SystemTime::now();
        let files_before = spec.outputs.is_empty().then(|| own.files());

        let mut here = staged.assignment.clone();
        if spec.container.is_none() {
            here.spec = Arc::new(TaskSpec { directory: own.path.to_str().map(str::to_owned), ..spec.clone() });
        }
        let (mut outcome, mut finished) = self.carry_out(&here, staged.until, Some(&own.path), [stdout, stderr]);
        finished.shared_files = inputs;
        // What a program without outputs and sent files writes is taken for scratch data.
        let has_results = outcome.is_success() && !(spec.outputs.is_empty() && spec.files.is_empty());
        let content = if has_results { Content::Results } else { Content::Evidence };
        if outcome.is_success() {
            outcome = self.store(&staged, &own.path, &mut finished, stderr);
        }
        if outcome.is_success() {
            if files_before.is_some_and(|before| !own.files().is_subset(&before)) {
                let folder = own.keep(&spec.inputs, fetched_at, content);
                finished
                    .notes
                    .push(format!("it has written files, but has no `--output`; they are on its node in {folder}"));
                finished.kept_folder = Some(folder);
            }
        } else if !matches!(outcome, Outcome::NotStarted { .. } | Outcome::NoResources { .. }) {
            finished.kept_folder = Some(own.keep(&spec.inputs, fetched_at, content));
        }
        (outcome, finished)
    }

    /// Runs that write the same output take turns, and a file that the run has not written is not its result.
    pub(crate) fn run_in_shared_folder(
        &mut self,
        staged: &StagedRun<'_>,
        [stdout, stderr]: [&mut Collector<'_>; 2],
    ) -> (Outcome, Finished) {
        let Assignment { run, spec, .. } = staged.assignment;
        let folder = Path::new(spec.directory.as_deref().unwrap_or_default());
        let paths: Vec<PathBuf> = spec.outputs.iter().map(|file| folder.join(&file.path)).collect();
        let shared = Arc::clone(&self.shared);
        let (outcome, reservation) =
            retry_on_shortage(&self.stop_signal, run.id, || shared.outputs_in_use.reserve(&paths));
        let Some(_reservation) = reservation else { return (outcome, Finished::default()) };
        let before: Vec<_> = paths.iter().map(|path| version(path)).collect();
        let inputs = match self.fetch(staged, folder, stderr) {
            Ok(inputs) => inputs,
            Err(outcome) => return (outcome, Finished::default()),
        };

        let (outcome, mut finished) = self.carry_out(staged.assignment, staged.until, None, [stdout, stderr]);
        finished.shared_files = inputs;
        if !outcome.is_success() {
            return (outcome, finished);
        }
        if let Some((old, _)) =
            paths.iter().zip(before).find(|(path, before)| before.is_some() && version(path) == *before)
        {
            stderr.write_line(&format!("cannot store {}: the file is older than this run", old.display()));
            return (Outcome::OUTPUTS_NOT_STORED, finished);
        }
        (self.store(staged, folder, &mut finished, stderr), finished)
    }

    fn fetch(
        &mut self,
        staged: &StagedRun<'_>,
        folder: &Path,
        stderr: &mut Collector<'_>,
    ) -> Result<Vec<SharedFile>, Outcome> {
        self.transfer(("fetch", &staged.inputs), staged, folder, stderr).map_err(|outcome| match outcome {
            Outcome::Exited { .. } => {
                Outcome::NotStarted { message: String::from_utf8_lossy(&stderr.kept).trim().replace('\n', "; ") }
            }
            other => other,
        })
    }

    fn store(
        &mut self,
        staged: &StagedRun<'_>,
        folder: &Path,
        finished: &mut Finished,
        stderr: &mut Collector<'_>,
    ) -> Outcome {
        match self.transfer(("store", &staged.outputs), staged, folder, stderr) {
            Ok(stored) => {
                finished.shared_files.extend(stored);
                SUCCESS
            }
            // The program has run, so this is no failure to start.
            Err(Outcome::NotStarted { message }) => {
                stderr.write_line(&format!("cannot store the outputs: {message}"));
                Outcome::OUTPUTS_NOT_STORED
            }
            Err(Outcome::Exited { .. }) => Outcome::OUTPUTS_NOT_STORED,
            Err(other) => other,
        }
    }

    /// Uses the worker's variables and the task's, which may both contain credentials.
    fn transfer(
        &mut self,
        (verb, files): (&str, &[StagedFile]),
        staged: &StagedRun<'_>,
        folder: &Path,
        stderr: &mut Collector<'_>,
    ) -> Result<Vec<SharedFile>, Outcome> {
        if files.is_empty() {
            return Ok(Vec::new());
        }
        let Assignment { run, spec, .. } = staged.assignment;
        // The limit of the task's memory is not meant for the buffers of a transfer.
        self.limit_memory(0)?;
        let staging = Staging {
            files: files.to_vec(),
            mount: spec.container.is_some().then(|| mount_point(spec).to_owned()),
            is_in_shared_folder: spec.works_in_shared_folder(),
        };
        let mut environment = self.shared.environment.clone();
        environment.extend(self.environment(staged.assignment));
        environment.insert(DATA_VARIABLE.to_owned(), serde_json::to_string(&staging).expect("it has only texts"));
        let environment: Vec<_> = environment.into_iter().collect();
        let command = ["/proc/self/exe", DATA_COMMAND, verb].map(str::to_owned);

        let mut report = Collector::new(run.id, Stream::Stdout, REPORT_BYTES_MAX, &Quiet);
        let program = Program { command: &command, environment: &environment, directory: Some(folder) };
        let (outcome, _) = self.run_program(run.id, &program, staged.until, [&mut report, stderr]);
        if !outcome.is_success() {
            return Err(outcome);
        }
        serde_json::from_slice(&report.kept).map_err(|error| Outcome::NotStarted {
            message: format!("cannot read the report of the transfer: {error}"),
        })
    }
}

#[cfg(test)]
mod tests {
    use muster_task::{Items, Run, RunId, TaskId};

    use super::*;

    #[test]
    fn items_must_agree_on_an_input_unless_it_receives_their_outputs() {
        let is_compared = |output: &str, items: Option<Items>| {
            let (inputs, outputs) =
                (vec![DataFile::input("s3://b/ref").unwrap()], vec![DataFile::output(output).unwrap()]);
            let id = RunId { task: TaskId(1), item: 0, attempt: 1 };
            let run = Run { id, reply: 1, value: Some("1".to_owned()), returned: 0 };
            let spec = Arc::new(TaskSpec { inputs, outputs, items, ..TaskSpec::default() });
            let assignment = Assignment { run, spec, gpus: Vec::new() };
            StagedRun::new(&assignment, &assignment.spec, None).inputs[0].pattern.is_some()
        };
        assert!(is_compared("r:s3://b/ref_out/1", None));
        assert!(!is_compared("r:s3://b/ref/1", None));
        assert!(!is_compared("r:s3://b/ref_out/1", Some(Items::range(1, 1, 1))));
    }
}
