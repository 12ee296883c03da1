//! A path in a storage system. Its operations are repeated after temporary errors.

use std::collections::HashMap;
use std::ops::Range;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures_util::future::BoxFuture;
use futures_util::stream::{self, BoxStream};
use futures_util::{StreamExt as _, TryStreamExt as _};
use muster_stdx::Backoff;
use muster_types::Redacted;
use parking_lot::Mutex;
use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;

use crate::error::found;
use crate::location::{Server, join};
use crate::plan::Layout;
use crate::system::{Content, Source, System};
use crate::{Access, Entry, ErrorKind, Kind, Location, Progress, Result, StorageError, SwiftSession, systems};

/// A server that has never answered probably has a wrong address.
const FIRST_CONTACT: Duration = Duration::from_secs(2);
pub(crate) const REQUESTS_AT_ONCE: usize = 16;
/// The memory for data that has been read, but not written yet.
pub(crate) const BUFFER_KIB: u32 = 128 << 10;
const REMOVALS_AT_ONCE: usize = 1000;
const STREAM_PART_BYTES: u64 = 4 << 20;

/// Logs in to `OpenStack`, with the name of a cloud or the default one.
pub type Keystone = fn(&Access, Option<String>) -> BoxFuture<'static, Result<SwiftSession>>;

/// Reaches the files of nodes.
pub trait NodeReader: Send + Sync {
    /// The command that speaks SFTP for a path on a node.
    fn file_server(&self, node: &str, path: &str) -> tokio::process::Command;

    /// The failure that this command has reported.
    fn failure(&self, stderr: &str) -> Option<String>;
}

/// The SFTP servers that have open places, which share one log-in.
#[derive(Clone, Default)]
pub struct Sessions(Arc<Mutex<HashMap<String, Weak<dyn System>>>>);

/// Opens places.
#[derive(Clone)]
pub struct Connector {
    pub keystone: Keystone,
    /// A private folder for temporary files.
    pub folder: PathBuf,
    /// How long a request is repeated.
    pub patience: Duration,
    /// Whether the servers are known to exist, so that the first request is repeated for as long.
    pub expects_servers: bool,
    pub token: CancellationToken,
    pub progress: Arc<Progress>,
    pub nodes: Option<Arc<dyn NodeReader>>,
    pub sessions: Sessions,
    /// In KiB, for all copies with this connector and its clones.
    pub buffers: Arc<Semaphore>,
}

#[derive(Clone)]
pub struct StoragePath {
    pub location: Location,
    pub(crate) system: Arc<dyn System>,
    pub(crate) connector: Arc<Connector>,
    has_answered: Arc<AtomicBool>,
    /// Places with the same server and the same credentials can copy from each other directly.
    credentials: Arc<str>,
}

impl Connector {
    /// For a command whose user waits.
    pub fn new(keystone: Keystone, folder: PathBuf) -> Self {
        let (token, progress) = (CancellationToken::new(), Arc::default());
        let (sessions, buffers) = (Sessions::default(), Arc::new(Semaphore::new(BUFFER_KIB as usize)));
        Self {
            keystone,
            folder,
            patience: Duration::from_mins(1),
            expects_servers: false,
            token,
            progress,
            nodes: None,
            sessions,
            buffers,
        }
    }

    /// Opens no connection yet.
    pub fn open(&self, word: &str, access: &Access) -> Result<StoragePath> {
        let location = Location::parse(word)?;
        let credentials = serde_json::to_string(access)?;
        let key = format!("{:?} {credentials}", location.server);
        let system = self.sessions.0.lock().get(&key).and_then(Weak::upgrade);
        let system = system.map_or_else(|| systems::open(&location, access, self), Ok);
        let system = system.map_err(|error| error.about(&location.to_string()))?;
        if matches!(location.server, Server::Sftp { .. }) {
            self.sessions.0.lock().insert(key, Arc::downgrade(&system));
        }
        Ok(StoragePath {
            system,
            location,
            connector: Arc::new(self.clone()),
            has_answered: Arc::new(self.expects_servers.into()),
            credentials: credentials.into(),
        })
    }
}

impl StoragePath {
    pub fn join(&self, name: &str) -> Self {
        Self { location: self.location.join(name), ..self.clone() }
    }

    pub fn parent(&self) -> Self {
        Self { location: self.location.parent(), ..self.clone() }
    }

    /// The progress of all places of its connector.
    pub fn counts(&self) -> crate::Counts {
        self.connector.progress.counts()
    }

    pub(crate) fn path(&self) -> &str {
        &self.location.path
    }

    pub(crate) fn is_on_server_of(&self, other: &Self) -> bool {
        self.location.server == other.location.server && self.credentials == other.credentials
    }

    /// Whether equal paths of both are one file. In Swift, the credentials choose the cloud and the account.
    pub(crate) fn shares_names_with(&self, other: &Self) -> bool {
        match self.location.server {
            Server::Swift { .. } | Server::Sftp { .. } => self.is_on_server_of(other),
            _ => self.location.server == other.location.server,
        }
    }

    /// Whether it is in an object store, whose listings lack recorded times.
    pub fn is_flat(&self) -> bool {
        self.system.features().layout == Layout::Objects
    }

    pub(crate) fn wrong_checksum(&self) -> StorageError {
        let hint = "check the network and proxies; for an S3 server with tags that only look like checksums, set \
                    AWS_RESPONSE_CHECKSUM_VALIDATION=when_required";
        self.error(ErrorKind::Changed, "its content does not match its checksum").hint(hint)
    }

    pub(crate) fn error(&self, kind: ErrorKind, message: &str) -> StorageError {
        StorageError::new(kind, message).about(&self.location.to_string())
    }

    /// Repeats a call of the system while it fails temporarily.
    pub(crate) async fn retry<'a, T>(&self, call: impl Fn() -> BoxFuture<'a, Result<T>> + Send) -> Result<T> {
        let Connector { patience, token, progress, .. } = &*self.connector;
        let mut backoff = Backoff::from_millis(100, 5000).with_jitter().cancelled_by(token);
        let mut failing_since = None;
        loop {
            if token.is_cancelled() {
                return Err(StorageError::cancelled());
            }
            let attempt = call();
            let error = match attempt.await.map_err(|error| error.about(&self.location.to_string())) {
                Err(error) if error.kind == ErrorKind::Temporary => error,
                result => {
                    self.has_answered.store(true, Ordering::Relaxed);
                    if failing_since.is_some() {
                        progress.update(|counts| counts.waiting_for = None);
                    }
                    return result;
                }
            };
            let is_known = self.has_answered.load(Ordering::Relaxed) || error.is_busy;
            if failing_since.get_or_insert_with(Instant::now).elapsed()
                >= if is_known { *patience } else { FIRST_CONTACT }
            {
                return Err(error);
            }
            progress.update(|counts| counts.waiting_for = Some(error.message));
            backoff.wait().await;
        }
    }

    /// Follows links. In an object store, a final slash names the folder, and an empty object may only mark one.
    pub async fn stat(&self) -> Result<Entry> {
        if self.is_flat() && self.location.ends_with_slash {
            return self.stat_folder().await;
        }
        let entry = self.stat_file().await?;
        if !self.is_flat() || !entry.is_empty_file() {
            return Ok(entry);
        }
        match self.stat_folder().await {
            Err(error) if [ErrorKind::NotFound, ErrorKind::Denied].contains(&error.kind) => Ok(entry),
            folder => folder,
        }
    }

    /// For a name that was listed as a file.
    pub async fn stat_file(&self) -> Result<Entry> {
        self.retry(|| self.system.stat(self.path())).await.map(|entry| self.named(entry))
    }

    /// Describes what `remove` would remove: a link is not followed.
    pub async fn stat_link(&self) -> Result<Entry> {
        if self.is_flat() && self.location.ends_with_slash {
            return self.stat_folder().await;
        }
        Ok(self.named(self.retry(|| self.system.stat_link(self.path())).await?))
    }

    pub(crate) async fn stat_folder(&self) -> Result<Entry> {
        self.retry(|| self.system.stat_folder(self.path())).await.map(|entry| self.named(entry))
    }

    fn named(&self, entry: Entry) -> Entry {
        Entry { name: self.location.name().to_owned(), ..entry }
    }

    /// Its path without links, also if its last parts do not exist.
    pub async fn real_path(&self) -> Result<String> {
        match found(self.retry(|| self.system.real_path(self.path())).await)? {
            Some(path) => Ok(path),
            None if self.location.name().is_empty() => Ok(self.path().to_owned()),
            None => Ok(join(&Box::pin(self.parent().real_path()).await?, self.location.name())),
        }
    }

    /// `None` if it does not exist.
    pub async fn find(&self) -> Result<Option<Entry>> {
        found(self.stat().await)
    }

    /// The files and folders in this folder, by name.
    pub async fn list(&self) -> Result<Vec<Entry>> {
        let mut entries = self.retry(|| Box::pin(systems::entries(&*self.system, self.path(), false))).await?;
        entries.retain(|entry| !entry.name.is_empty());
        entries.sort_by(|one, other| one.name.cmp(&other.name));
        self.complete(entries).await
    }

    /// Adds the sizes that a listing of this folder lacks, where they can be found. Links to files count as these files.
    pub(crate) async fn complete(&self, entries: Vec<Entry>) -> Result<Vec<Entry>> {
        let completed = stream::iter(entries).map(|entry| async move {
            if entry.size.is_some() || ![Kind::File, Kind::Link].contains(&entry.kind) {
                return Ok(entry);
            }
            match self.join(&entry.name).stat_file().await {
                Ok(file) if file.kind == Kind::File => Ok(Entry { name: entry.name, ..file }),
                Err(error) if error.ends_copy() => Err(error),
                _ => Ok(entry),
            }
        });
        completed.buffered(REQUESTS_AT_ONCE).boxed().try_collect().await
    }

    pub(crate) async fn open(&self, entry: &Entry) -> Result<Source> {
        if entry.kind != Kind::File {
            return Err(self.error(ErrorKind::Invalid, "it is not a file"));
        }
        self.retry(|| self.system.open(self.path(), entry)).await
    }

    pub(crate) async fn read(&self, source: &Source, range: Range<u64>) -> Result<Bytes> {
        let index = |offset| usize::try_from(offset).map_err(std::io::Error::other);
        match &source.content {
            _ if range.is_empty() => Ok(Bytes::new()),
            Content::Memory(data) => Ok(data.slice(index(range.start)?..index(range.end)?)),
            Content::File(file) => systems::read_range(Arc::clone(file), range).await,
            Content::Remote => self.retry(|| self.system.read(self.path(), &source.entry, range.clone())).await,
        }
    }

    /// The size of this file, and its content in order. If it does not match its checksum, the last piece is an error.
    pub async fn stream(&self, entry: &Entry) -> Result<(u64, BoxStream<'static, Result<Bytes>>)> {
        self.open(entry).await.map(|source| (source.size, self.content(source)))
    }

    fn content(&self, source: Source) -> BoxStream<'static, Result<Bytes>> {
        let (place, shared) = (self.clone(), Arc::new(source));
        self.read_in_order(&Arc::clone(&shared), move |range| {
            let (place, source) = (place.clone(), Arc::clone(&shared));
            Box::pin(async move { place.read(&source, range).await })
        })
    }

    /// Gets the pieces of a file from `read`. If they do not match its checksum, the last one is an error.
    pub(crate) fn read_in_order<'a>(
        &self,
        source: &Source,
        read: impl Fn(Range<u64>) -> BoxFuture<'a, Result<Bytes>> + Send + 'a,
    ) -> BoxStream<'a, Result<Bytes>> {
        let mut check = source.checksum.clone().map(|checksum| (checksum.start(), checksum, self.wrong_checksum()));
        let (size, mut left) = (source.size, source.size);
        let starts = (0..size.div_ceil(STREAM_PART_BYTES)).map(|index| index * STREAM_PART_BYTES);
        let parts = stream::iter(starts).map(move |start| read(start..size.min(start + STREAM_PART_BYTES)));
        let verify = move |part: Result<Bytes>| {
            let (Ok(data), Some((state, checksum, error))) = (&part, &mut check) else { return part };
            (*state, left) = (checksum.add(state.clone(), data), left.saturating_sub(data.len() as u64));
            if left > 0 || checksum.matches(state) { part } else { Err(error.clone()) }
        };
        parts.buffered(4).map(verify).boxed()
    }

    pub async fn make_folder(&self) -> Result<()> {
        self.retry(|| self.system.make_folder(self.path())).await
    }

    /// Removes a file or an empty folder. Succeeds if it does not exist.
    pub async fn remove(&self, kind: Kind) -> Result<()> {
        found(self.retry(|| self.system.remove(self.path(), kind)).await).map(drop)
    }

    /// Removes these entries below this folder. Folders must follow their content.
    pub fn remove_below<'a>(
        &'a self,
        entries: impl Iterator<Item = Result<Entry>> + Send + 'a,
    ) -> BoxFuture<'a, Result<()>> {
        let mut entries = entries.fuse();
        Box::pin(async move {
            loop {
                let batch = entries.by_ref().take(REMOVALS_AT_ONCE).collect::<Result<Vec<Entry>>>()?;
                if batch.is_empty() {
                    return Ok(());
                }
                let (folders, files): (Vec<Entry>, Vec<Entry>) = batch.into_iter().partition(Entry::is_folder);
                let places: Vec<Self> = files.iter().map(|file| self.join(&file.name)).collect();
                let paths: Vec<&str> = places.iter().map(Self::path).collect();
                if paths.len() < 2 || !self.retry(|| self.system.remove_files(&paths)).await? {
                    let removals = stream::iter(places).map(|place| async move { place.remove(Kind::File).await });
                    removals.buffer_unordered(REQUESTS_AT_ONCE).boxed().try_collect::<()>().await?;
                }
                for folder in folders {
                    self.join(&folder.name).remove(Kind::Folder).await?;
                }
            }
        })
    }

    /// Returns whether the system can rename files.
    pub async fn rename(&self, to: &Self) -> Result<bool> {
        self.retry(|| self.system.rename(self.path(), to.path())).await
    }

    /// Ends the connection to its server in an orderly way.
    pub async fn close(&self) {
        self.system.close().await;
    }

    pub async fn presign(&self, valid: Duration) -> Result<Option<Redacted<String>>> {
        self.retry(|| self.system.presign(self.path(), valid)).await
    }

    pub(crate) fn require_writable(&self) -> Result<()> {
        if let Server::Web { is_dav: false, .. } = self.location.server {
            return Err(systems::read_only().about(&self.location.to_string()));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_path_in_two_clouds_is_two_places() {
        let connector = Connector::new(|_, _| unreachable!("nothing is requested"), PathBuf::new());
        let open = |cloud: &str| {
            let variables = [("OS_AUTH_URL".to_owned(), Redacted::new(cloud.to_owned()))].into();
            connector.open("swift://lab/file", &Access { variables, login: None }).unwrap()
        };
        assert!(open("one").shares_names_with(&open("one")) && !open("one").shares_names_with(&open("other")));
    }
}
