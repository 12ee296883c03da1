//! Tests of the store through its trait, on real files, with other threads and other processes.

mod batches;
mod events;
mod files;
mod formats;
mod leases;
mod postgres;
mod power;
mod processes;
mod records;

use std::path::PathBuf;

use muster_store::contract::fixture::{Backend, LONG_MS, assert_conflict, assert_fenced, cluster, demo, intent, node};
use muster_store::{Lease, LeaseHolder, Store};
use tempfile::TempDir;

use crate::SqlStore;

muster_store::store_contract!(TempStore::new());

mod in_memory {
    muster_store::documents_contract!({
        let documents = muster_store::Documents::in_memory();
        move || documents.clone()
    });
}

/// A temporary folder with a store.
struct TempStore {
    folder: TempDir,
}

impl TempStore {
    fn new() -> Self {
        Self { folder: tempfile::tempdir().expect("a temporary folder") }
    }

    fn path(&self) -> PathBuf {
        self.folder.path().join("muster").join("muster.db")
    }

    fn open(&self) -> SqlStore {
        SqlStore::open(&self.path()).expect("the store opens")
    }
}

impl Backend for TempStore {
    fn open(&self) -> Box<dyn Store> {
        Box::new(Self::open(self))
    }

    fn holder(&self) -> LeaseHolder {
        here()
    }
}

/// The current process.
fn here() -> LeaseHolder {
    let pid = std::process::id();
    LeaseHolder {
        host: "here".to_owned(),
        boot_id: muster_sys::process::boot_id().expect("Linux"),
        pid,
        start_ticks: muster_sys::process::start_ticks(pid).expect("this process lives"),
        command: "test".to_owned(),
    }
}

async fn lease(store: &SqlStore) -> Lease {
    store.acquire(&demo(), &here(), LONG_MS).await.expect("the lease is free")
}
