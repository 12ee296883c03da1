//! Keeps the files of services on a node: catalog, votes, secrets and logs. All functions block.

use std::collections::BTreeMap;
use std::io::{self, Read as _, Seek as _, SeekFrom};
use std::path::{Path, PathBuf};
use std::sync::OnceLock;

use muster_failover::Stored;
use muster_stdx::{create_private_dir, write_atomic};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use crate::node::records::{self, Loss};

const CATALOG: &str = "catalog";
const VOTES: &str = "votes.json";
const SECRETS: &str = "secrets.json";
/// How much of a log is sent to an operator.
const LOG_END_BYTES: u64 = 128 << 10;

pub(super) struct Store {
    folder: PathBuf,
    disk: OnceLock<u64>,
    creating: Mutex<()>,
}

/// One file, so that a node that has lost its votes has also lost the number under which it voted.
#[derive(Serialize, Deserialize)]
struct Votes {
    disk: u64,
    raft: Option<Stored>,
}

impl Store {
    pub(super) fn new(state_dir: &Path) -> Self {
        Self { folder: super::folder(state_dir), disk: OnceLock::new(), creating: Mutex::default() }
    }

    pub(super) fn folder(&self) -> &Path {
        &self.folder
    }

    /// Its signature shows any damage, and then the other nodes send theirs.
    pub(super) fn catalog(&self) -> Option<String> {
        fs_err::read(self.folder.join(CATALOG)).ok().map(|signed| String::from_utf8_lossy(&signed).into_owned())
    }

    pub(super) fn keep_catalog(&self, signed: &str) -> io::Result<()> {
        self.write(CATALOG, signed.as_bytes())
    }

    pub(super) fn secrets(&self) -> BTreeMap<String, String> {
        records::read_or_set_aside(&self.folder.join(SECRETS), Loss::Other).ok().flatten().unwrap_or_default()
    }

    pub(super) fn keep_secrets(&self, secrets: &BTreeMap<String, String>) -> io::Result<()> {
        if self.secrets() == *secrets { Ok(()) } else { self.write(SECRETS, &serde_json::to_vec(secrets)?) }
    }

    pub(super) fn disk(&self) -> io::Result<u64> {
        self.disk.get().map_or_else(|| Ok(self.votes()?.0), |disk| Ok(*disk))
    }

    /// The number of the disk, and the state of Raft.
    pub(super) fn votes(&self) -> io::Result<(u64, Option<Stored>)> {
        let _creating = self.creating.lock();
        let found = records::read_or_set_aside(&self.folder.join(VOTES), Loss::Other)?;
        let is_new = found.is_none();
        let votes = found.unwrap_or_else(|| Votes { disk: rand::random(), raft: None });
        if is_new {
            self.write(VOTES, &serde_json::to_vec(&votes)?)?;
        }
        self.disk.get_or_init(|| votes.disk);
        Ok((votes.disk, votes.raft))
    }

    pub(super) fn keep_votes(&self, disk: u64, raft: Stored) -> io::Result<()> {
        self.write(VOTES, &serde_json::to_vec(&Votes { disk, raft: Some(raft) })?)
    }

    pub(super) fn log(&self, service: &str) -> PathBuf {
        self.folder.join(format!("{service}.log"))
    }

    /// The last whole lines of a log; nothing if the service has not run here.
    pub(super) fn log_end(&self, service: &str) -> io::Result<String> {
        let mut file = match fs_err::File::open(self.log(service)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(String::new()),
            file => file?,
        };
        let (skipped, mut end) = (file.metadata()?.len().saturating_sub(LOG_END_BYTES), Vec::new());
        file.seek(SeekFrom::Start(skipped))?;
        file.take(LOG_END_BYTES).read_to_end(&mut end)?;
        let text = String::from_utf8_lossy(&end);
        Ok(text.split_once('\n').filter(|_| skipped > 0).map_or(&*text, |(_, rest)| rest).to_owned())
    }

    fn write(&self, name: &str, content: &[u8]) -> io::Result<()> {
        create_private_dir(&self.folder)?;
        let path = self.folder.join(name);
        if fs_err::read(&path).is_ok_and(|found| found == content) {
            Ok(())
        } else {
            write_atomic(&path, content, 0o600)
        }
    }
}
