//! Tests the database file: its permissions, and the errors for files that are not valid states.

use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::process::Command;

use muster_stdx::chain;
use muster_store::{NodeRecord, Store as _, StoreError};
use rusqlite::Connection;

use super::{TempStore, cluster, demo, lease, node};
use crate::SqlStore;

fn mode(path: &Path) -> u32 {
    fs_err::metadata(path).unwrap().permissions().mode() & 0o7777
}

/// Opening must fail; returns the message for the user.
fn refusal(path: &Path) -> (StoreError, String) {
    match SqlStore::open(path) {
        Ok(_) => panic!("it was opened"),
        Err(error) => {
            let reported = chain(&error);
            (error, reported)
        }
    }
}

#[tokio::test]
async fn the_folder_and_all_files_are_private() {
    let place = TempStore::new();
    let store = place.open();
    let under = lease(&store).await.generation;
    store.put_cluster(&cluster(), under).await.unwrap();
    let folder = place.path().parent().unwrap().to_owned();
    assert_eq!(mode(&folder), 0o700);
    let mut names = Vec::new();
    for entry in fs_err::read_dir(&folder).unwrap() {
        let entry = entry.unwrap();
        assert_eq!(mode(&entry.path()), 0o600, "{:?}", entry.path());
        names.push(entry.file_name().into_string().unwrap());
    }
    names.sort();
    assert_eq!(names, ["muster.db", "muster.db-shm", "muster.db-wal"]);
    drop(store);
    assert_eq!(fs_err::read_dir(&folder).unwrap().count(), 1, "closing leaves the one file");
}

#[tokio::test]
async fn nothing_of_a_removed_cluster_stays_in_the_files() {
    let place = TempStore::new();
    // Another process that has the file open prevents the removal of its log.
    let (store, _other) = (place.open(), place.open());
    let under = lease(&store).await.generation;
    store.put_cluster(&cluster(), under).await.unwrap();
    let document = Some(muster_store::StoredText::new("hunter2 ".repeat(4000)));
    store.put_node(&NodeRecord { document, ..node(1) }, under).await.unwrap();
    // Runs in another process: reading the files here would release SQLite's locks.
    let holds = || {
        let found = Command::new("grep").args(["-rl", "hunter2"]).arg(place.path().parent().unwrap()).output().unwrap();
        String::from_utf8(found.stdout).unwrap().lines().count()
    };
    assert_eq!(holds(), 1);
    store.remove_cluster(&demo(), under).await.unwrap();
    assert_eq!(holds(), 0);
}

#[tokio::test]
async fn a_file_open_to_others_is_closed() {
    let place = TempStore::new();
    drop(place.open());
    fs_err::set_permissions(place.path(), std::fs::Permissions::from_mode(0o644)).unwrap();
    drop(place.open());
    assert_eq!(mode(&place.path()), 0o600);
}

#[tokio::test]
async fn commits_are_flushed_to_the_disk() {
    let place = TempStore::new();
    let store = place.open();
    let (mode, synchronous) = store
        .read("look", |connection| {
            let connection = connection.file().expect("it is a file");
            let mode: String = connection.pragma_query_value(None, "journal_mode", |row| row.get(0))?;
            let synchronous: u8 = connection.pragma_query_value(None, "synchronous", |row| row.get(0))?;
            Ok((mode, synchronous))
        })
        .await
        .unwrap();
    assert_eq!((mode.as_str(), synchronous), ("wal", 2));
}

#[test]
fn garbage_is_refused_with_advice_and_left_alone() {
    let place = TempStore::new();
    let garbage = b"cluster: demo\n".repeat(1000);
    fs_err::create_dir_all(place.path().parent().unwrap()).unwrap();
    fs_err::write(place.path(), &garbage).unwrap();
    let (error, reported) = refusal(&place.path());
    assert!(matches!(error, StoreError::Open { .. }));
    assert!(reported.contains(&place.path().display().to_string()), "{reported}");
    assert!(reported.contains("damaged or is not a state file of muster; restore it from a copy"), "{reported}");
    assert_eq!(fs_err::read(place.path()).unwrap(), garbage);
}

#[tokio::test]
async fn a_torn_file_is_refused_with_advice() {
    let place = TempStore::new();
    let store = place.open();
    let under = lease(&store).await.generation;
    for index in 1..=50 {
        store.put_node(&node(index), under).await.unwrap();
    }
    drop(store);
    let whole = fs_err::read(place.path()).unwrap();
    for part in [1, 99, 100, 4096, 5000, whole.len() / 2, whole.len() - 4096, whole.len() - 1] {
        fs_err::write(place.path(), &whole[..part]).unwrap();
        // Some damage is found immediately; damage to pages that opening the file does not need is found when they are read.
        let reported = match SqlStore::open(&place.path()) {
            Err(error) => chain(&error),
            Ok(store) => chain(&store.nodes(&demo()).await.unwrap_err()),
        };
        assert!(reported.contains("damaged or is not a state file"), "cut to {part} of {}: {reported}", whole.len());
    }
    fs_err::write(place.path(), &whole).unwrap();
    assert_eq!(place.open().nodes(&demo()).await.unwrap().len(), 50);
}

#[test]
fn a_newer_version_is_refused() {
    let place = TempStore::new();
    drop(place.open());
    Connection::open(place.path()).unwrap().pragma_update(None, "user_version", 7).unwrap();
    let (error, reported) = refusal(&place.path());
    assert!(matches!(error, StoreError::Newer { found: 7, known: 5, .. }), "{error:?}");
    assert!(reported.contains("newer version (7; this one knows 5)"), "{reported}");
}

#[test]
fn logged_events_cannot_be_changed() {
    let place = TempStore::new();
    drop(place.open());
    let connection = Connection::open(place.path()).unwrap();
    connection.execute("INSERT INTO event (cluster, number, event) VALUES ('demo', 1, '{}')", ()).unwrap();
    let refused = connection.execute("UPDATE event SET event = '[]'", ()).unwrap_err();
    assert!(refused.to_string().contains("what happened cannot be changed"), "{refused}");
}

#[test]
fn the_database_of_another_program_is_refused() {
    let place = TempStore::new();
    fs_err::create_dir_all(place.path().parent().unwrap()).unwrap();
    Connection::open(place.path()).unwrap().execute_batch("CREATE TABLE theirs (a)").unwrap();
    let (_, reported) = refusal(&place.path());
    assert!(reported.contains("a database of another program; move it away"), "{reported}");
    let tables: i64 = Connection::open(place.path())
        .unwrap()
        .query_row("SELECT count(*) FROM sqlite_schema", (), |row| row.get(0))
        .unwrap();
    assert_eq!(tables, 1);
}

#[tokio::test]
async fn an_empty_file_is_a_new_state() {
    // This is how it looks after a crash between creating the file and its first transaction.
    let place = TempStore::new();
    fs_err::create_dir_all(place.path().parent().unwrap()).unwrap();
    fs_err::write(place.path(), b"").unwrap();
    assert_eq!(place.open().clusters().await.unwrap(), []);
}

#[test]
fn an_invalid_path_is_reported() {
    let place = TempStore::new();
    let file = place.folder.path().join("file");
    fs_err::write(&file, b"").unwrap();
    let (_, reported) = refusal(&file.join("muster.db"));
    assert!(reported.starts_with("cannot open the state at") && reported.contains("file"), "{reported}");
    let (_, reported) = refusal(place.folder.path());
    assert!(reported.contains("Is a directory"), "{reported}");
}
