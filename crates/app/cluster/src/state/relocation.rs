//! Moves the state from the files of the state folder to `PostgreSQL`, and back.
//!
//! The source stops accepting writes first, so that at no moment both can be changed. After a crash, the same command continues.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use muster_app::error::Failure;
use muster_app::exit::ExitStatus;
use muster_app::paths::Paths;
use muster_queue_sql::{QUEUE, QUEUE_FILE, has_entries, move_queue};
use muster_sql::{CONTROL, Connection, Error, LeaseEntry, Moves, Server};
use muster_stdx::FileLock;
use muster_store::{ClusterRecord, Documents, Durability, StoreError};
use muster_store_sql::{DOCUMENTS, DOCUMENTS_FILE, RECORDS, SqlDocuments, held_leases};
use muster_types::Timestamp;

use super::template_outputs::TemplateOutputs;
use super::{home, rollback};
use crate::context::{Context, conversion};
use crate::store::backend::{self, Configured, Marker};
use crate::store::controller_dir::ControllerDir;
use crate::store::files::{HISTORY, HOME};
use crate::store::holder::holder;
use crate::store::migrations::tables;
use crate::store::reaper;

/// The statements that a file refuses while it is moved, also for processes that have it open.
const FROZEN_RECORDS: [&str; 5] =
    ["INSERT ON lease", "INSERT ON cluster", "INSERT ON node", "INSERT ON intent", "INSERT ON event"];
const FROZEN_DOCUMENTS: [&str; 1] = ["UPDATE ON counter"];
const REFUSAL: &str = "the state is being moved to PostgreSQL; if that was interrupted, repeat `muster state move`";

pub struct Moved {
    /// The URL of the database without a password, or the state folder.
    pub place: String,
    pub clusters: usize,
    /// The user's configuration, if it was written.
    pub configuration: Option<PathBuf>,
    /// The folder with the files that are no longer used.
    pub old_files: Option<PathBuf>,
}

/// The databases of the state folder.
struct Files {
    records: Connection,
    documents: Connection,
    queue: Connection,
}

pub fn to_server(configured: Configured, context: &Context) -> Result<Moved, Failure> {
    let paths = &context.paths;
    let is_marked = backend::is_marked(paths);
    if !is_marked {
        // The configuration may name the database already, so the files are chosen here.
        backend::switch_to(paths, None);
        conversion::convert_state(context)?;
    }
    let (_lock, folder) = (exclude_controller(paths)?, backend::folder_id(paths)?);
    let server = if is_marked { backend::join(paths, &configured)? } else { configured.connect(paths)? };
    let target = connect(&server)?;
    let moves = lock(&target)?;
    if is_marked {
        if moves.to.as_ref() == Some(&folder) {
            // Cancels an interrupted move in the other direction.
            Moves::default().write(&target).and_then(|()| target.commit()).map_err(failure)?;
        }
        target.rollback();
        server.require_present().map_err(failure)?;
    } else {
        let files = Files::open(paths)?;
        if moves.to.is_some() || moves.from.as_ref() != Some(&folder) || !is_frozen(&files.records)? {
            if moves.to.as_ref() != Some(&folder) {
                require_empty(&target, &server)?;
            }
            tables::convert_abandoned(&target)?;
            upload(&files, &target, folder, context)?;
        }
        target.rollback();
        Marker::write(paths, &server)?;
    }
    let (configuration, old_files) = (Some(configured.write()?), retire(paths)?);
    let moved =
        Moved { place: server.location(), clusters: backend::count_clusters(&target)?, configuration, old_files };
    backend::switch_to(paths, Some((configured, server)));
    tables::check_again();
    conversion::run(context)?;
    reaper::restart(paths)?;
    Ok(moved)
}

pub fn to_files(context: &Context) -> Result<Moved, Failure> {
    let paths = &context.paths;
    let Some(configured) = Configured::read()? else {
        // Says where the state is if it is elsewhere.
        context.shared()?;
        return cancel(paths);
    };
    let server = backend::join(paths, &configured)?;
    let (_lock, folder) = (exclude_controller(paths)?, backend::folder_id(paths)?);
    let source = connect(&server)?;
    if Moves::read(&source).map_err(failure)?.to.is_none() {
        conversion::convert_state(context)?;
    }
    if lock(&source)?.to.as_ref() != Some(&folder) {
        server.require_present().map_err(failure)?;
        require_unused(&source, &server, paths)?;
        let moves = Moves { from: None, to: Some(folder), place: Some(backend::folder_name(paths)) };
        moves.write(&source).and_then(|()| source.commit()).map_err(failure)?;
        lock(&source)?;
    }
    tables::convert_abandoned(&source)?;
    let old_files = retire(paths)?;
    let Files { records, documents, queue } = Files::open(paths)?;
    let copy = || -> Result<(), Error> {
        records.transaction(Durability::PowerFailure, || RECORDS.copy(&source, &records))?;
        documents.transaction(Durability::PowerFailure, || DOCUMENTS.copy(&source, &documents))?;
        queue.begin(Durability::PowerFailure)
    };
    copy().map_err(failure)?;
    move_queue(&source, &queue, &paths.tasks()).map_err(anyhow::Error::from)?;
    queue.commit().map_err(failure)?;
    source.rollback();
    let copied = muster_store_sql::documents(&paths.state);
    for ClusterRecord { name, .. } in clusters(&records)? {
        TemplateOutputs::in_folder(&name, paths).copy_from(&TemplateOutputs::Shared(copied.cluster(&name)))?;
    }
    // Flushes the output of tasks.
    nix::unistd::syncfs(std::fs::File::from(fs_err::File::open(paths.tasks())?)).map_err(std::io::Error::from)?;
    configured.remove()?;
    Marker::remove(paths)?;
    backend::switch_to(paths, None);
    reaper::restart(paths)?;
    let place = paths.state.display().to_string();
    Ok(Moved { place, clusters: backend::count_clusters(&records)?, configuration: None, old_files })
}

/// Fails if a move to a database was interrupted. That may have the copy already, so tasks that the files accept could be lost.
pub fn require_finished(paths: &Paths) -> Result<(), Failure> {
    if !is_interrupted(paths)? {
        return Ok(());
    }
    let hint = "repeat `muster state move URL`, or cancel it with `muster state move sqlite`";
    Err(Failure::new("a move of the state to PostgreSQL was interrupted", hint, ExitStatus::FAILED))
}

fn is_interrupted(paths: &Paths) -> Result<bool, StoreError> {
    Ok(paths.database().exists() && is_frozen(&Connection::existing(&paths.database(), &RECORDS)?)?)
}

/// The records are frozen first and thawed last.
fn is_frozen(records: &Connection) -> Result<bool, StoreError> {
    Ok(records.first("SELECT 1 FROM sqlite_schema WHERE name = 'frozen_0'", &[])?.is_some())
}

/// Lets the files accept writes again after an interrupted move.
fn cancel(paths: &Paths) -> Result<Moved, Failure> {
    let place = paths.state.display().to_string();
    if !is_interrupted(paths)? {
        return Err(Failure::usage(format!("the state is in {place} already"), ""));
    }
    let (_lock, files) = (exclude_controller(paths)?, Files::open(paths)?);
    files.thaw()?;
    Ok(Moved { place, clusters: backend::count_clusters(&files.records)?, configuration: None, old_files: None })
}

/// Commits the transaction of `target`. The files accept writes again if it is certain that this has failed.
fn upload(files: &Files, target: &Connection, folder: String, context: &Context) -> Result<(), Failure> {
    let paths = &context.paths;
    if !is_frozen(&files.records)? {
        let documents = muster_store_sql::documents(&paths.state);
        documents.at(HISTORY).remove(rollback::TIMELINE)?;
        for record in clusters(&files.records)? {
            if home::Uses::of(&record).needs_home(context) {
                documents.cluster(&record.name).put(HOME, home::here(paths)?)?;
            }
            let outputs = TemplateOutputs::Shared(documents.cluster(&record.name));
            outputs.copy_from(&TemplateOutputs::in_folder(&record.name, paths))?;
        }
    }
    let copy = || -> Result<(), Failure> {
        files.freeze()?;
        RECORDS
            .copy(&files.records, target)
            .and_then(|()| DOCUMENTS.copy(&files.documents, target))
            .map_err(failure)?;
        move_queue(&files.queue, target, &paths.tasks()).map_err(anyhow::Error::from)?;
        Moves { from: Some(folder), ..Moves::default() }.write(target).map_err(failure)
    };
    let result = match copy().map(|()| target.commit()) {
        Ok(Ok(())) => return Ok(()),
        Ok(Err(unknown @ Error::UnknownOutcome { .. })) => return Err(failure(unknown)),
        Ok(Err(error)) => failure(error),
        Err(failed) => failed,
    };
    files.thaw()?;
    Err(result)
}

impl Files {
    fn open(paths: &Paths) -> Result<Self, StoreError> {
        Ok(Self {
            records: Connection::open(&paths.database(), &RECORDS)?,
            documents: Connection::open(&paths.state.join(DOCUMENTS_FILE), &DOCUMENTS)?,
            queue: Connection::open(&paths.tasks().join(QUEUE_FILE), &QUEUE)?,
        })
    }

    /// Only a controller writes to the queue.
    fn freeze(&self) -> Result<(), Failure> {
        let me = holder("")?;
        let refuse = |file: &Connection, statements: &[&str]| {
            statements.iter().enumerate().try_for_each(|(number, statement)| {
                let body = format!("BEGIN SELECT RAISE(ABORT, '{REFUSAL}'); END");
                file.execute(&format!("CREATE TRIGGER IF NOT EXISTS frozen_{number} BEFORE {statement} {body}"), &[])
            })
        };
        self.records.transaction(Durability::PowerFailure, || -> Result<(), StoreError> {
            match held_leases(&self.records, &me)?.pop() {
                Some(lease) => Err(StoreError::Leased { lease: Box::new(lease) }),
                None => Ok(refuse(&self.records, &FROZEN_RECORDS)?),
            }
        })?;
        refuse(&self.documents, &FROZEN_DOCUMENTS).map_err(failure)
    }

    fn thaw(&self) -> Result<(), StoreError> {
        for (file, count) in [(&self.documents, FROZEN_DOCUMENTS.len()), (&self.records, FROZEN_RECORDS.len())] {
            (0..count)
                .rev()
                .try_for_each(|number| file.execute(&format!("DROP TRIGGER IF EXISTS frozen_{number}"), &[]))?;
        }
        Ok(())
    }
}

/// One connection for all tables.
fn connect(server: &Server) -> Result<Connection, StoreError> {
    server.connection(&DOCUMENTS)?;
    server.connection(&QUEUE)?;
    Ok(server.connection(&RECORDS)?)
}

fn lock(connection: &Connection) -> Result<Moves, StoreError> {
    connection.begin_exclusive()?;
    Ok(Moves::read(connection)?)
}

pub fn exclude_controller(paths: &Paths) -> Result<FileLock, Failure> {
    ControllerDir::of(paths).lock().map_err(|_| controller_runs())
}

fn controller_runs() -> Failure {
    let hint = "stop every `muster serve` first; clusters keep running";
    Failure::new("nothing was moved: a controller is running", hint, ExitStatus::LOCKED)
}

fn require_empty(target: &Connection, server: &Server) -> Result<(), Failure> {
    let is_used = || -> Result<bool, Error> {
        let sql =
            "SELECT EXISTS (SELECT 1 FROM cluster) OR EXISTS (SELECT 1 FROM document WHERE NOT starts_with(name, ?1))";
        Ok(target.one(sql, muster_sql::params![HISTORY])?.get::<bool>(0)? || has_entries(target)?)
    };
    if !is_used().map_err(failure)? {
        return Ok(());
    }
    let message = format!("nothing was moved: {} holds a state already", server.location());
    Err(Failure::usage(
        message,
        "use an empty database, or add single clusters to that state with `muster state restore`",
    ))
}

fn require_unused(source: &Connection, server: &Server, paths: &Paths) -> Result<(), Failure> {
    if LeaseEntry::list(source, CONTROL).map_err(failure)?.iter().any(LeaseEntry::is_held) {
        return Err(controller_runs());
    }
    if let Some(lease) = held_leases(source, &holder("")?)?.pop() {
        return Err(StoreError::Leased { lease: Box::new(lease) }.into());
    }
    let documents = Documents::new(Arc::new(SqlDocuments::on_server(server)));
    for ClusterRecord { name, .. } in clusters(source)? {
        if let Some(home) = home::other_than(paths, &documents.cluster(&name))? {
            let message = format!("nothing was moved: the machines of cluster {name} can only be managed from {home}");
            return Err(Failure::usage(message, "move the state there, or remove that cluster first"));
        }
    }
    Ok(())
}

fn clusters(records: &Connection) -> Result<Vec<ClusterRecord>, Failure> {
    let mut clusters = Vec::new();
    for row in records.query("SELECT record FROM cluster", &[]).map_err(failure)? {
        clusters.push(serde_json::from_str(row.text(0).map_err(failure)?).map_err(anyhow::Error::from)?);
    }
    Ok(clusters)
}

/// Fails while another process changes a cluster of the state folder.
pub fn require_idle(paths: &Paths) -> Result<(), Failure> {
    let records = Connection::open(&paths.database(), &RECORDS)?;
    let lease = held_leases(&records, &holder("")?)?.pop();
    lease.map_or(Ok(()), |lease| Err(StoreError::Leased { lease: Box::new(lease) }.into()))
}

/// After the whole state has moved to another machine. Returns the folder with the output of tasks, which stays, if there is any.
pub fn delete_databases(paths: &Paths) -> Result<Option<PathBuf>, Failure> {
    let reserve = paths.tasks().join(QUEUE_FILE).with_extension("reserve");
    if reserve.exists() {
        fs_err::remove_file(reserve)?;
    }
    let Some(folder) = retire(paths)? else { return Ok(None) };
    for entry in fs_err::read_dir(&folder)? {
        let path = entry?.path();
        if path.is_file() {
            fs_err::remove_file(path)?;
        } else {
            // Only if it is empty.
            fs_err::remove_dir(path).ok();
        }
    }
    Ok(fs_err::remove_dir(&folder).is_err().then_some(folder))
}

/// Renames the databases of the folder into a new subfolder, which it returns.
fn retire(paths: &Paths) -> std::io::Result<Option<PathBuf>> {
    let folder = paths.state.join(format!("before-move-{}", Timestamp::now().strftime("%Y%m%d-%H%M%S%.3f")));
    let databases = [paths.database(), paths.state.join(DOCUMENTS_FILE), paths.tasks().join(QUEUE_FILE)];
    let with_logs =
        databases.iter().flat_map(|file| ["db", "db-wal", "db-shm"].map(|ending| file.with_extension(ending)));
    for path in with_logs.chain([paths.tasks().join("output")]).filter(|path| path.exists()) {
        muster_stdx::create_private_dir(&folder)?;
        let name = Path::new(path.file_name().unwrap_or_default());
        match fs_err::rename(&path, folder.join(name)) {
            // The folder of the queue may be on another disk.
            Err(error) if error.kind() == std::io::ErrorKind::CrossesDevices => {
                let beside = paths.tasks().join(folder.file_name().unwrap_or_default());
                muster_stdx::create_private_dir(&beside)?;
                fs_err::rename(&path, beside.join(name))?;
            }
            renamed => renamed?,
        }
    }
    Ok(folder.exists().then_some(folder))
}

fn failure(error: Error) -> Failure {
    error.during("move data").into()
}
