//! Copies the content of a backup into the state. Overwrites nothing that is in use.

pub mod contents;
mod controller;
mod copied_content;

use std::collections::{BTreeMap, BTreeSet};
use std::io::Seek as _;
use std::path::{Path, PathBuf};

use muster_app::error::Failure;
use muster_app::exit::ExitStatus;
use muster_pki::Authority;
use muster_pki::named::{self, AUTHORITIES, Authorities};
use muster_queue_sql::{QUEUE, QUEUE_FILE, has_entries};
use muster_sql::{CONTROL, Connection, Key, LeaseEntry, Server};
use muster_store::{CLUSTERS, ClusterRecord, Durability, NodeRecord, Store, StoreError, Write};
use muster_store_sql::migrations::WHOLE_STATE;
use muster_store_sql::{KeptFile, RECORDS, SqlStore, encrypted_file};
use muster_types::ClusterName;
use schemars::JsonSchema;
use serde::Serialize;

use crate::context::{Context, conversion};
use crate::state::home;
use crate::state::outdated::{self, Outdated};
use crate::store::backup_file::{file_has_tasks, queue_file};
use crate::store::controller_dir::ControllerDir;
use crate::store::files;
use crate::store::holder::holder;
use crate::store::migrations::{state_files, tables};

const OPERATORS: &str = "controller/operators.json";

/// Duration of the lease while a cluster is restored.
const LEASE_MS: u64 = 600_000;
/// A document of each cluster until all are restored, with its owner tag. It allows the same command to continue after a crash.
const MARK: &str = "restoring";
/// What single clusters bring along. It admits nobody.
const WITH_CLUSTERS: [&str; 2] = ["audit", "occopus"];
/// Maximum number of events to restore.
const EVENTS_MAX: usize = 100_000;

pub struct Restored {
    pub clusters: Vec<ClusterRecord>,
    pub queue: Queue,
    /// The named CAs.
    pub authorities: Vec<String>,
}

/// What happened to the tasks and schedules of a backup.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[schemars(rename = "RestoredQueue")]
pub enum Queue {
    /// The backup has none.
    Absent,
    Restored,
    /// Single clusters were chosen, or the state has tasks or schedules of its own.
    Skipped,
}

struct Backup {
    /// The decrypted copy.
    path: PathBuf,
    store: SqlStore,
    /// Without copied content, which is read piece by piece.
    entries: Vec<KeptFile>,
    /// Holds the copy, and so is dropped last.
    folder: tempfile::TempDir,
}

/// Why a backup is read.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Purpose {
    Recovery,
    /// Nothing has changed since it was written.
    Move,
}

/// Restores the clusters in `wanted` and the named CAs in `cas`, or everything if both are empty.
pub async fn restore(
    file: &Path,
    key: Option<&Key>,
    wanted: &[ClusterName],
    cas: &[String],
    context: &Context,
) -> Result<Restored, Failure> {
    context.store()?;
    let backup = Backup::open(&file.to_string_lossy(), fs_err::File::open(file).map(Into::into), key, context)?;
    Box::pin(copy_in(backup, wanted, cas, Purpose::Recovery, context)).await
}

/// The same for a state that moves here. Its clusters keep their expiry, and need no comparison with their nodes.
pub(crate) async fn receive(file: &Path, wanted: &[ClusterName], context: &Context) -> Result<Restored, Failure> {
    context.store()?;
    let backup = Backup::open(&file.to_string_lossy(), fs_err::File::open(file).map(Into::into), None, context)?;
    Box::pin(copy_in(backup, wanted, &[], Purpose::Move, context)).await
}

async fn copy_in(
    backup: Backup,
    wanted: &[ClusterName],
    cas: &[String],
    purpose: Purpose,
    context: &Context,
) -> Result<Restored, Failure> {
    let store = context.store()?;
    if wanted.is_empty() && !cas.is_empty() {
        return Ok(Restored {
            clusters: Vec::new(),
            queue: Queue::Skipped,
            authorities: backup.restore_cas(cas, true, context)?,
        });
    }
    let clusters = choose(&backup.store.clusters().await?, wanted)?;
    refuse_existing(&clusters, store.as_ref(), context).await?;
    let is_whole = wanted.is_empty();
    let contents = backup.contents(&clusters).await?.selected(is_whole, cas);
    context
        .reporter
        .detail(&format!("This restores, and takes over the running nodes:\n{}", contents.lines().join("\n")));
    let mut takes_operators = true;
    if purpose == Purpose::Recovery {
        Box::pin(backup.confirm_takeover(&clusters, context)).await?;
        takes_operators = confirm_operators(&contents.operators, context)?;
    }

    let queue = backup.restore_queue(wanted, purpose, context)?;
    let mut authorities =
        if is_whole || !cas.is_empty() { backup.restore_cas(cas, true, context)? } else { Vec::new() };
    if !is_whole && cas.is_empty() && !contents.authorities.is_empty() {
        authorities = backup.restore_cas(&contents.authorities, false, context)?;
    }
    let is_below = |path: &str, prefixes: &[&str]| prefixes.iter().any(|prefix| Path::new(path).starts_with(prefix));
    let is_shared =
        |path: &str| if is_whole { !is_below(path, &[CLUSTERS, AUTHORITIES]) } else { is_below(path, &WITH_CLUSTERS) };
    let shared = backup.missing(|path| is_shared(path) && (takes_operators || path != OPERATORS), context)?;
    context.documents().commit(shared)?;
    backup.copy_mark(WHOLE_STATE, context)?;
    for (name, what) in [("controller/pki/ca.key", "the controller's keys"), (OPERATORS, "the operators")] {
        let Some(here) = context.documents().get(name)? else { continue };
        if is_whole && backup.entries.iter().any(|entry| entry.path == name && entry.content != here.content) {
            context.reporter.warning(&format!("{what} were not restored, because this state has its own"));
        }
    }
    for record in &clusters {
        backup.restore_cluster(record, purpose, store.as_ref(), context).await?;
    }
    conversion::run(context)?;
    let unmark = |record: &ClusterRecord| Write::Remove { name: context.documents_of(&record.name).full_name(MARK) };
    context.documents().commit(clusters.iter().map(unmark).collect())?;
    Ok(Restored { clusters, queue, authorities })
}

/// No node knows which operators were removed after the backup. A state that has operators keeps its own.
fn confirm_operators(operators: &[String], context: &Context) -> Result<bool, Failure> {
    if operators.is_empty() || context.documents().get(OPERATORS)?.is_some() {
        return Ok(true);
    }
    let names = muster_types::OneLine(&operators.join(", ")).to_string();
    context.confirm(&format!("Give these operators access again, even if they were removed since the backup: {names}?"))
}

impl Backup {
    /// Opens a copy, because its tables may have to be converted.
    fn open(
        name: &str,
        file: std::io::Result<std::fs::File>,
        key: Option<&Key>,
        context: &Context,
    ) -> Result<Self, Failure> {
        muster_stdx::create_private_dir(&context.paths.state)?;
        let folder =
            tempfile::Builder::new().prefix(crate::store::backup_file::TEMPORARY).tempdir_in(&context.paths.state)?;
        let copy = &folder.path().join("muster.db");
        let bad = |error: &dyn std::fmt::Display| {
            let hint = "give a file written by `muster state backup`";
            Failure::new(format!("{name} is not a valid backup: {error}"), hint, ExitStatus::BAD_FILE)
        };
        let mut original = file.map_err(|error| bad(&error))?;
        original.rewind()?;
        let mut plain = muster_stdx::append_private(copy)?;
        let is_encrypted = encrypted_file::is_encrypted(&mut original).map_err(|error| bad(&error))?;
        original.rewind()?;
        if is_encrypted {
            let missing = || Failure::usage(format!("{name} is encrypted"), "add `--key-file FILE`");
            encrypted_file::decrypt(key.ok_or_else(missing)?, original, &mut plain).map_err(|error| bad(&error))?;
        } else {
            std::io::copy(&mut original, &mut plain)?;
        }
        // Only `SQLite` may have the file open from now on.
        drop(plain);
        let entries = muster_store_sql::kept_files(copy).map_err(|error| bad(&muster_stdx::chain(&error)))?;
        if let Some(entry) = entries.iter().find(|entry| !files::is_relative(&entry.path)) {
            return Err(bad(&format!("it contains a file outside of the state folder: {}", entry.path)));
        }
        tables::convert_copy(&Connection::open(copy, &RECORDS)?)?;
        Ok(Self { path: copy.to_owned(), store: SqlStore::open(copy)?, entries, folder })
    }

    /// What is unconverted in the backup is converted after the restore.
    fn copy_mark(&self, name: &str, context: &Context) -> Result<(), Failure> {
        conversion::copy_mark(name, &Connection::open(&self.path, &RECORDS)?, context)
    }

    /// Writes the chosen files that are missing, and returns the writes for the missing documents.
    fn missing(&self, is_chosen: impl Fn(&str) -> bool, context: &Context) -> Result<Vec<Write>, Failure> {
        let existing: BTreeSet<String> = context.documents().names()?.into_iter().collect();
        let (mut writes, is_shared) = (Vec::new(), context.shared()?.is_some());
        for KeptFile { path, content } in self.entries.iter().filter(|entry| is_chosen(&entry.path)) {
            let file = context.paths.state.join(path);
            if !files::is_external(Path::new(path)) || (is_shared && files::is_template_output(path)) {
                let name = document_name(path, content).filter(|name| !existing.contains(name));
                writes.extend(name.map(|name| Write::put(name, content.clone())));
            } else if !file.exists() {
                muster_stdx::create_private_dir(file.parent().unwrap_or(&context.paths.state))?;
                muster_stdx::write_atomic(&file, content, 0o600)?;
            }
        }
        Ok(writes)
    }

    /// Restores these named CAs, or all. One that exists keeps all it has, and gets what it lacks.
    fn restore_cas(&self, wanted: &[String], are_named: bool, context: &Context) -> Result<Vec<String>, Failure> {
        let mut all: BTreeMap<&str, Vec<(&str, &[u8])>> = BTreeMap::new();
        for KeptFile { path, content } in &self.entries {
            if let [AUTHORITIES, ca, name] = path.splitn(3, '/').collect::<Vec<_>>()[..] {
                all.entry(ca).or_default().push((name, content));
            }
        }
        if let Some(missing) = wanted.iter().find(|name| !all.contains_key(name.as_str())) {
            let hint = format!("CAs in the backup: {}", all.into_keys().collect::<Vec<_>>().join(", "));
            return Err(Failure::usage(format!("the backup has no CA `{missing}`"), hint));
        }
        let mut restored = Vec::new();
        for (name, documents) in
            all.into_iter().filter(|(name, _)| wanted.is_empty() || wanted.iter().any(|it| it == name))
        {
            match Authorities::new(&context.documents()).restore(name, &documents)? {
                named::Restored::Skipped => {
                    let message =
                        format!("the CA {name} was not restored, because another CA of this state has its name");
                    let hint = format!(
                        "if the one here is not needed, run `muster ca rm {name}`, then restore with `--ca {name}`"
                    );
                    if are_named && !wanted.is_empty() {
                        return Err(Failure::new(message, hint, ExitStatus::FAILED));
                    }
                    context.reporter.problem(&message, &hint);
                    continue;
                }
                named::Restored::Merged => context.reporter.detail(&format!("CA {name}: what it lacked was restored")),
                named::Restored::Created => {
                    context.reporter.detail(&format!(
                        "CA {name} restored; it learns later revocations only from nodes that trust it"
                    ));
                }
            }
            restored.push(name.to_owned());
        }
        Ok(restored)
    }

    fn restore_queue(&self, wanted: &[ClusterName], purpose: Purpose, context: &Context) -> Result<Queue, Failure> {
        let extracted = self.path.with_file_name(QUEUE_FILE);
        if !muster_store_sql::extract_queue(&self.path, &extracted)? {
            return Ok(Queue::Absent);
        }
        if let Some(server) = context.shared()? {
            return if wanted.is_empty() { upload_queue(&extracted, &server) } else { Ok(Queue::Skipped) };
        }
        // A move has excluded controllers already.
        let lock = (purpose == Purpose::Recovery).then(|| ControllerDir::of(&context.paths).lock()).transpose();
        if !wanted.is_empty() || file_has_tasks(&queue_file(&context.paths))? {
            return Ok(Queue::Skipped);
        }
        let _lock = lock.map_err(|_| queue_in_use())?;
        let folder = context.paths.tasks();
        muster_stdx::create_private_dir(&folder)?;
        // The log of a lost database would damage the restored one.
        for log in ["db-wal", "db-shm"].map(|ending| queue_file(&context.paths).with_extension(ending)) {
            if log.exists() {
                fs_err::remove_file(log)?;
            }
        }
        // The folder may be on another disk.
        let unfinished = folder.join("tasks.restoring");
        fs_err::copy(extracted, &unfinished)?;
        fs_err::File::open(&unfinished)?.sync_all()?;
        fs_err::rename(unfinished, queue_file(&context.paths))?;
        fs_err::File::open(folder)?.sync_all()?;
        Ok(Queue::Restored)
    }

    /// Writes the cluster's record last, so that a listed cluster is always complete.
    async fn restore_cluster(
        &self,
        record: &ClusterRecord,
        purpose: Purpose,
        store: &dyn Store,
        context: &Context,
    ) -> Result<(), Failure> {
        let name = &record.name;
        let lease = store.acquire(name, &holder("muster state restore")?, LEASE_MS).await?;
        let lease = store.raise(&lease, self.store.generation(name).await?).await?;
        let under = lease.generation;
        muster_stdx::create_private_dir(&context.paths.cluster(name))?;
        home::claim(name, &home::Uses::of(record), context)?;
        let own = context.documents_of(name);
        self.restore_content(&own)?;
        let mut writes = self.missing(|path| path.starts_with(&own.full_name("")), context)?;
        writes.push(Write::put(own.full_name(MARK), record.owner_tag.clone()));
        context.documents().commit(writes)?;
        self.copy_mark(name.as_str(), context)?;
        if purpose == Purpose::Recovery {
            // Until the nodes have been compared with it.
            outdated::set(&context.pki(name), Some(Outdated::Possibly))?;
        }
        if !is_known(record, store).await? {
            store.remove_cluster(name, under).await?;
            for node in self.store.nodes(name).await? {
                store.put_node(&NodeRecord { revision: 0, ..node }, under).await?;
            }
            for intent in self.store.open_intents(name).await? {
                store.begin(&intent, under).await?;
            }
            if store.events(name, 1).await?.is_empty() {
                store.append_events(name, &self.store.events(name, EVENTS_MAX).await?).await?;
            }
            // Clears the expiry, which may have passed meanwhile: a restored cluster must not be removed immediately.
            let term = record.term.filter(|_| purpose == Purpose::Move);
            store.put_cluster(&ClusterRecord { revision: 0, term, ..record.clone() }, under).await?;
        }
        Ok(store.release(&lease).await?)
    }
}

/// The document that an entry of a backup becomes, if any.
fn document_name(path: &str, content: &[u8]) -> Option<String> {
    state_files::document_name(path, content).filter(|name| !files::is_never_restored(name))
}

/// A controller needs the lock of this transaction to become active.
fn upload_queue(file: &Path, server: &Server) -> Result<Queue, Failure> {
    let source = Connection::open(file, &QUEUE)?;
    let upload = || -> Result<Option<Queue>, muster_sql::Error> {
        let target = server.connection(&QUEUE)?;
        target.transaction(Durability::PowerFailure, || {
            if has_entries(&target)? {
                return Ok(Some(Queue::Skipped));
            }
            if LeaseEntry::list(&target, CONTROL)?.iter().any(LeaseEntry::is_held) {
                return Ok(None);
            }
            // Ends the turn of a controller that is frozen, and has the old queue in its memory.
            target.execute("DELETE FROM named_lease WHERE name = ?1", muster_sql::params![CONTROL])?;
            QUEUE.copy(&source, &target)?;
            // Their runs since the backup are unknown, so none of them may continue.
            target.execute("DELETE FROM worker", &[]).map(|()| Some(Queue::Restored))
        })
    };
    upload().map_err(StoreError::from)?.ok_or_else(queue_in_use)
}

fn queue_in_use() -> Failure {
    let hint = "stop `muster serve` first, or name the clusters to restore only them";
    Failure::new("nothing was restored: a controller is using the task queue", hint, ExitStatus::LOCKED)
}

fn choose(found: &[ClusterRecord], wanted: &[ClusterName]) -> Result<Vec<ClusterRecord>, Failure> {
    if let Some(missing) = wanted.iter().find(|name| !found.iter().any(|record| record.name == **name)) {
        let names: Vec<&str> = found.iter().map(|record| record.name.as_str()).collect();
        let hint = format!("clusters in the backup: {}", names.join(", "));
        return Err(Failure::usage(format!("the backup has no cluster `{missing}`"), hint));
    }
    let wanted: BTreeSet<&ClusterName> = wanted.iter().collect();
    Ok(found.iter().filter(|record| wanted.is_empty() || wanted.contains(&record.name)).cloned().collect())
}

/// Whether the state contains this same cluster: then only its documents are restored, because everything else here is newer.
async fn is_known(record: &ClusterRecord, store: &dyn Store) -> Result<bool, Failure> {
    Ok(store.cluster(&record.name).await?.is_some_and(|known| known.owner_tag == record.owner_tag))
}

async fn refuse_existing(chosen: &[ClusterRecord], store: &dyn Store, context: &Context) -> Result<(), Failure> {
    let mut existing = Vec::new();
    for record in chosen {
        let is_begun = context.documents_of(&record.name).text(MARK)?.as_ref() == Some(&record.owner_tag);
        let is_other = store.cluster(&record.name).await?.is_some() && !is_known(record, store).await?;
        if is_other || (Authority::exists(&context.pki(&record.name))? && !is_begun) {
            existing.push(record.name.as_str());
        }
    }
    if existing.is_empty() {
        return Ok(());
    }
    let message = format!("nothing was restored: {} already exists", existing.join(", "));
    let hint = "list only the missing clusters; `muster rollback` takes an edit back. If only the state was lost and \
                the keys exist, use `muster state adopt`";
    Err(Failure::usage(message, hint))
}
