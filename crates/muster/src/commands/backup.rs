//! `muster backup`: writes the state and keys of all clusters into one file.

use std::io;
use std::path::{Path, PathBuf};

use muster_cluster::audit;
use muster_cluster::context::Context;
use muster_console::documents;
use muster_console::error::Failure;
use muster_console::exit::ExitStatus;
use muster_console::output::{VERSION, Version};
use muster_store_sqlite::KeptFile;
use muster_types::Timestamp;
use schemars::JsonSchema;
use serde::Serialize;

use crate::declaration::{Declaration, Execution, Route, Run, Section};

/// Extension of the default file name.
const ENDING: &str = "muster-backup";
/// Files to back up besides the database and the audit log: Occopus records, the controller's CA and its operators.
const OF_THE_STATE: [&str; 3] = ["occopus", "controller/pki", "controller/operators.json"];
const CLUSTERS: &str = "clusters";
/// Files to back up for each cluster: keys and secrets, saved cluster files, and saved command outputs.
const OF_A_CLUSTER: [&str; 3] = ["pki", "made-from", "commands.json"];

/// Write the state of all clusters, with their keys and secrets, into one file
///
/// Also contains the controller's own keys and its operators, so that other machines can still connect. Commands may run
/// meanwhile: the backup is consistent. It contains keys that give full control over every node, so only its owner can read
/// it (0600): store it like passwords. It does not contain the data of nodes.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  muster backup\n  muster backup /mnt/safe/monday.muster-backup\n\n\
                        Restore it with `muster restore FILE`.")]
pub(crate) struct Args {
    /// The file, which must not exist yet; default: muster-DATE.muster-backup in this folder
    file: Option<PathBuf>,
}

/// The backup that was written.
#[derive(Debug, Serialize, JsonSchema)]
pub(crate) struct Document<'a> {
    version: Version,
    file: &'a Path,
    /// How many clusters it contains.
    clusters: usize,
    bytes: u64,
}

documents! {
    const DOCUMENTS:
    "backup" => Document<'_>,
}

pub(crate) const COMMAND: Declaration<Args> = Declaration {
    section: Some(Section::Manage(5)),
    documents: &[DOCUMENTS],
    execution: |_| Execution::new(Route::HereOnly),
    run: Run::Command(|args, context| Box::pin(run(args, context))),
};

async fn run(args: Args, context: &Context) -> Result<ExitStatus, Failure> {
    let named = || PathBuf::from(format!("muster-{}.{ENDING}", Timestamp::now().strftime("%Y%m%d-%H%M%S")));
    let file = args.file.unwrap_or_else(named);
    if file.exists() {
        return Err(Failure::usage(format!("{} already exists", file.display()), "choose another file"));
    }
    let store = context.store()?;
    let clusters = store.clusters().await?.len();
    // Written to a temporary file and renamed, so that a backup is never incomplete.
    let folder = muster_cluster::file::read::folder(&file);
    let temporary = tempfile::Builder::new().prefix(".muster-").tempdir_in(&folder)?;
    let copy = temporary.path().join("backup");
    let state = context.paths.state.clone();
    let database = context.paths.database();
    muster_store_sqlite::back_up(&database, &copy, || files(&state))?;
    fs_err::File::open(&copy)?.sync_all()?;
    fs_err::rename(&copy, &file)?;
    fs_err::File::open(&folder)?.sync_all()?;
    let bytes = fs_err::metadata(&file)?.len();
    if !context.printer.is_text() {
        context.printer.json(&Document { version: VERSION, file: &file, clusters, bytes })?;
        return Ok(ExitStatus::DONE);
    }
    let size = muster_console::output::table::bytes(bytes);
    let noun = if clusters == 1 { "cluster with its" } else { "clusters with their" };
    context.printer.note(&format!("{}: {clusters} {noun} keys, {size}", file.display()));
    Ok(ExitStatus::DONE)
}

fn files(state: &Path) -> io::Result<Vec<KeptFile>> {
    let mut paths = Vec::new();
    for part in OF_THE_STATE.into_iter().chain(audit::FILES) {
        gather(&state.join(part), &mut paths)?;
    }
    for cluster in entries(&state.join(CLUSTERS))? {
        for part in OF_A_CLUSTER {
            gather(&cluster.join(part), &mut paths)?;
        }
        // Machines in clouds outlive this machine, and the folders of their providers have the keys to them.
        for provider in entries(&cluster)?.iter().filter(|folder| folder.join(muster_cloud::SCOPE_FILE).is_file()) {
            gather(provider, &mut paths)?;
        }
    }
    let mut files = Vec::new();
    for path in paths {
        let Ok(below) = path.strip_prefix(state) else { continue };
        let Some(below) = below.to_str().map(str::to_owned) else { continue };
        match fs_err::read(&path) {
            Ok(content) => files.push(KeptFile { path: below, content }),
            // The cluster was removed meanwhile.
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Err(error) => return Err(error),
        }
    }
    Ok(files)
}

/// Adds a file, or all files in a folder.
fn gather(path: &Path, files: &mut Vec<PathBuf>) -> io::Result<()> {
    if path.is_file() {
        files.push(path.to_owned());
        return Ok(());
    }
    entries(path)?.iter().try_for_each(|entry| gather(entry, files))
}

fn entries(folder: &Path) -> io::Result<Vec<PathBuf>> {
    match fs_err::read_dir(folder) {
        Ok(entries) => entries.map(|entry| entry.map(|entry| entry.path())).collect(),
        Err(error) if matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::NotADirectory) => Ok(Vec::new()),
        Err(error) => Err(error),
    }
}
