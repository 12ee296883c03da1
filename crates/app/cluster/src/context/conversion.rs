//! Runs the steps of the conversion for the clusters that are marked as unconverted.

use std::cell::Cell;
use std::path::PathBuf;
use std::time::Duration;

use muster_app::error::Failure;
use muster_app::exit::ExitStatus;
use muster_sql::{Connection, HeldLease};
use muster_stdx::{Backoff, FileLock, LockMode};
use muster_store::StoreError;
use muster_store_sql::RECORDS;
use muster_store_sql::migrations::{self as stored, StoredCluster, WHOLE_STATE};
use muster_types::ClusterName;
use parking_lot::Mutex;

use crate::context::Context;
use crate::store::migrations::{preview, tables};

/// The name of the lease that excludes converters on other machines.
const LEASE: &str = "conversion";
const LEASE_DURATION: Duration = Duration::from_secs(20);
const LEASE_TIMEOUT: Duration = Duration::from_mins(5);

/// The state folder for which this process has run the steps.
static DONE: Mutex<Option<PathBuf>> = Mutex::new(None);

thread_local! {
    /// Steps may open the store, which must not start them again.
    static IS_IN_STEP: Cell<bool> = const { Cell::new(false) };
}

pub(crate) type ClusterStep = fn(&mut StoredCluster, &Context) -> Result<(), Failure>;
pub(crate) type StateStep = fn(&Context) -> Result<(), Failure>;

/// The lists of steps.
#[derive(Clone, Copy)]
pub struct Steps {
    pub(crate) of_clusters: &'static [ClusterStep],
    pub(crate) of_state: &'static [StateStep],
}

/// Excludes other converters until it is dropped.
struct Exclusion {
    _folder: FileLock,
    _database: Option<HeldLease>,
}

/// Converts all that needs it, once in each process. Creates no state. Fails while an earlier release uses the state.
pub(crate) fn convert_state(context: &Context) -> Result<(), Failure> {
    tables::convert(&context.paths)?;
    tables::announce(&*context.reporter);
    if IS_IN_STEP.get() || DONE.lock().as_ref() == Some(&context.paths.state) {
        return Ok(());
    }
    run(context)?;
    *DONE.lock() = Some(context.paths.state.clone());
    Ok(())
}

/// A cluster that cannot be converted does not keep the others from being used. Every later command tries again.
pub(crate) fn run(context: &Context) -> Result<(), Failure> {
    let Some(records) = records(context)? else { return Ok(()) };
    for name in stored::marked(&records)? {
        if let Err(failure) = convert(&name, &records, context) {
            context.reporter.warning(&not_converted(&name, &failure));
        }
    }
    Ok(())
}

/// Called before a file is compared with a cluster. Without the values that the steps record, the plan could disturb the cluster.
pub(crate) fn require_converted(cluster: &ClusterName, context: &Context) -> Result<(), Failure> {
    if IS_IN_STEP.get() {
        return Ok(());
    }
    let Some(records) = records(context)? else { return Ok(()) };
    convert(cluster.as_str(), &records, context).map_err(|failure| {
        let hint = "remove that cause, and repeat the command; the nodes keep running";
        Failure::new(not_converted(cluster.as_str(), &failure), hint, ExitStatus::FAILED)
    })
}

/// Marks a restored cluster, or `WHOLE_STATE`, if it is marked in the backup.
pub(crate) fn copy_mark(name: &str, backup: &Connection, context: &Context) -> Result<(), Failure> {
    if is_marked(name, backup)?
        && let Some(records) = records(context)?
    {
        stored::mark(&records, name)?;
    }
    Ok(())
}

/// A later cluster with the same name needs no conversion.
pub(crate) fn forget(cluster: &ClusterName, context: &Context) -> Result<(), Failure> {
    if let Some(records) = records(context)?
        && is_marked(cluster.as_str(), &records)?
    {
        stored::unmark(&records, cluster.as_str())?;
    }
    Ok(())
}

fn convert(name: &str, records: &Connection, context: &Context) -> Result<(), Failure> {
    if !is_marked(name, records)? {
        return Ok(());
    }
    let _exclusion = exclude_others(context)?;
    // Another process may have been faster.
    if !is_marked(name, records)? {
        return Ok(());
    }

    IS_IN_STEP.set(true);
    let result =
        if name == WHOLE_STATE { convert_documents(records, context) } else { convert_cluster(name, records, context) };
    IS_IN_STEP.set(false);
    result
}

fn convert_documents(records: &Connection, context: &Context) -> Result<(), Failure> {
    context.registry.migrations.of_state.iter().try_for_each(|step| step(context))?;
    Ok(stored::unmark(records, WHOLE_STATE)?)
}

/// A cluster without a record keeps its mark until it is adopted, restored or removed.
fn convert_cluster(name: &str, records: &Connection, context: &Context) -> Result<(), Failure> {
    let name: ClusterName = name.parse().map_err(anyhow::Error::from)?;
    let Some(former) = stored::read_cluster(records, &name)? else { return Ok(()) };
    let mut cluster = former.clone();
    context.registry.migrations.of_clusters.iter().try_for_each(|step| step(&mut cluster, context))?;
    Ok(stored::write_converted(records, &former, &cluster)?)
}

fn is_marked(name: &str, records: &Connection) -> Result<bool, StoreError> {
    Ok(stored::marked(records)?.iter().any(|marked| marked == name))
}

fn not_converted(name: &str, failure: &Failure) -> String {
    let what = if name == WHOLE_STATE { "the audit log".to_owned() } else { format!("cluster {name}") };
    format!("{what} could not be converted to the new format: {}", failure.message())
}

fn records(context: &Context) -> Result<Option<Connection>, StoreError> {
    if let Some(copy) = preview::records_file()? {
        return Connection::open(&copy, &RECORDS).map(Some);
    }
    tables::convert(&context.paths)?;
    tables::open(&context.paths, &RECORDS)
}

fn exclude_others(context: &Context) -> Result<Exclusion, Failure> {
    let folder = FileLock::acquire(fs_err::File::open(&context.paths.state)?, LockMode::Exclusive)?;
    let is_copy = preview::folder()?.is_some();
    let Some(server) = context.shared()?.filter(|_| !is_copy) else {
        return Ok(Exclusion { _folder: folder, _database: None });
    };

    let mut backoff = Backoff::from_millis(50, 1000).within(LEASE_TIMEOUT);
    loop {
        if let Some(lease) = server.take_lease(LEASE, "", LEASE_DURATION).map_err(StoreError::from)? {
            return Ok(Exclusion { _folder: folder, _database: Some(lease) });
        }
        if !backoff.wait_blocking() {
            let hint = "repeat the command when that process has ended";
            return Err(Failure::new("a process on another machine is converting the state", hint, ExitStatus::LOCKED));
        }
    }
}
