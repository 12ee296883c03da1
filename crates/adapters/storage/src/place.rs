//! A path in a storage system. Its operations are repeated after temporary errors.

use std::collections::HashSet;
use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures_util::future::BoxFuture;
use futures_util::stream::{self, BoxStream};
use futures_util::{StreamExt as _, TryStreamExt as _};
use muster_stdx::Backoff;
use muster_types::Redacted;
use tokio_util::sync::CancellationToken;

use crate::error::found;
use crate::location::{Server, join};
use crate::system::{Source, System};
use crate::{
    Access, Entry, ErrorKind, Excludes, Kind, Location, Progress, Result, StorageError, SwiftSession, systems,
};

/// A server that has never answered probably has a wrong address.
const FIRST_CONTACT: Duration = Duration::from_secs(2);
const REQUESTS_AT_ONCE: usize = 16;
const STREAM_PART_BYTES: u64 = 4 << 20;

/// Logs in to `OpenStack`, with the name of a cloud or the default one.
pub type Keystone = fn(&Access, Option<String>) -> BoxFuture<'static, Result<SwiftSession>>;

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
}

#[derive(Clone)]
pub struct Place {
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
        Self { keystone, folder, patience: Duration::from_mins(1), expects_servers: false, token, progress }
    }

    /// Opens no connection yet.
    pub fn open(&self, word: &str, access: &Access) -> Result<Place> {
        let location = Location::parse(word)?;
        Ok(Place {
            system: systems::open(&location, access, self).map_err(|error| error.about(&location.to_string()))?,
            location,
            connector: Arc::new(self.clone()),
            has_answered: Arc::new(self.expects_servers.into()),
            credentials: serde_json::to_string(access)?.into(),
        })
    }
}

impl Place {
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

    pub(crate) fn error(&self, kind: ErrorKind, message: &str) -> StorageError {
        StorageError::new(kind, message).about(&self.location.to_string())
    }

    /// Repeats a call of the system while it fails temporarily.
    pub(crate) async fn retry<'a, T>(&self, call: impl Fn() -> BoxFuture<'a, Result<T>> + Send) -> Result<T> {
        let Connector { patience, token, progress, .. } = &*self.connector;
        let (mut pauses, mut failing_since) = (Backoff::new(Duration::from_millis(100), Duration::from_secs(5)), None);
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
            let is_known = self.has_answered.load(Ordering::Relaxed) || error.hint == systems::BUSY;
            if failing_since.get_or_insert_with(Instant::now).elapsed()
                >= if is_known { *patience } else { FIRST_CONTACT }
            {
                return Err(error);
            }
            progress.update(|counts| counts.waiting_for = Some(error.message));
            let pause = pauses.pause().mul_f64(rand::random_range(0.5..1.0));
            token.run_until_cancelled(tokio::time::sleep(pause)).await;
        }
    }

    pub async fn stat(&self) -> Result<Entry> {
        let entry = self.retry(|| self.system.stat(self.path())).await?;
        Ok(Entry { name: self.location.name().to_owned(), ..entry })
    }

    /// `None` if it does not exist.
    pub async fn find(&self) -> Result<Option<Entry>> {
        found(self.stat().await)
    }

    /// The files and folders in this folder, by name.
    pub async fn list(&self) -> Result<Vec<Entry>> {
        let mut entries = self.retry(|| self.system.list(self.path(), false)).await?;
        entries.sort_by(|one, other| one.name.cmp(&other.name));
        Ok(entries)
    }

    /// Everything below this folder, by name, so that folders precede their content.
    pub async fn walk(&self, excludes: &Excludes) -> Result<Vec<Entry>> {
        let is_flat = self.system.features().is_flat;
        let (mut all, mut folders) = (Vec::new(), vec![String::new()]);
        while !folders.is_empty() {
            let lists = stream::iter(std::mem::take(&mut folders)).map(|folder| async move {
                let place = self.join(&folder);
                let entries = place.retry(|| place.system.list(place.path(), is_flat)).await?;
                Ok::<_, StorageError>((folder, entries))
            });
            for (folder, entries) in lists.buffer_unordered(REQUESTS_AT_ONCE).boxed().try_collect::<Vec<_>>().await? {
                for entry in entries {
                    let entry = Entry { name: join(&folder, &entry.name), ..entry };
                    if !excludes.matches(entry.name.as_bytes(), entry.is_folder()) {
                        folders.extend((entry.is_folder() && !is_flat).then(|| entry.name.clone()));
                        all.push(entry);
                    }
                }
            }
        }
        all.sort_by(|one, other| one.name.cmp(&other.name));
        Ok(all)
    }

    pub(crate) async fn open(&self, entry: &Entry) -> Result<Source> {
        self.retry(|| self.system.open(self.path(), entry)).await
    }

    pub(crate) async fn read(&self, source: &Source, range: Range<u64>) -> Result<Bytes> {
        match &source.download {
            _ if range.is_empty() => Ok(Bytes::new()),
            Some(file) => systems::read_range(Arc::clone(file), range).await,
            None => self.retry(|| self.system.read(self.path(), &source.entry, range.clone())).await,
        }
    }

    /// The size of this file, and its content in order.
    pub async fn stream(&self, entry: &Entry) -> Result<(u64, BoxStream<'static, Result<Bytes>>)> {
        if entry.kind != Kind::File {
            return Err(self.error(ErrorKind::Invalid, "it is not a file"));
        }
        let (place, source) = (self.clone(), Arc::new(self.open(entry).await?));
        let size = source.entry.size;
        let parts = stream::iter(0..size.div_ceil(STREAM_PART_BYTES)).map(move |index| {
            let (place, source, start) = (place.clone(), Arc::clone(&source), index * STREAM_PART_BYTES);
            async move { place.read(&source, start..size.min(start + STREAM_PART_BYTES)).await }
        });
        Ok((size, parts.buffered(4).boxed()))
    }

    pub async fn make_folder(&self) -> Result<()> {
        self.retry(|| self.system.make_folder(self.path())).await
    }

    /// Removes a file or an empty folder. Succeeds if it does not exist.
    pub async fn remove(&self, kind: Kind) -> Result<()> {
        found(self.retry(|| self.system.remove(self.path(), kind)).await).map(drop)
    }

    /// Removes these entries of `walk`: first the files, then the folders from the bottom up.
    pub async fn remove_below(&self, entries: &[Entry]) -> Result<()> {
        let (folders, files): (Vec<&Entry>, Vec<&Entry>) = entries.iter().partition(|entry| entry.is_folder());
        let places: Vec<Self> = files.iter().map(|file| self.join(&file.name)).collect();
        let removals = stream::iter(places).map(|place| async move { place.remove(Kind::File).await });
        removals.buffer_unordered(REQUESTS_AT_ONCE).boxed().try_collect::<()>().await?;
        for folder in folders.into_iter().rev() {
            self.join(&folder.name).remove(Kind::Folder).await?;
        }
        Ok(())
    }

    /// Removes a folder with its content.
    pub async fn remove_tree(&self) -> Result<()> {
        self.remove_below(&self.walk(&Excludes::default()).await?).await?;
        self.remove(Kind::Folder).await
    }

    /// Returns whether the system can rename files.
    pub async fn rename(&self, to: &Self) -> Result<bool> {
        self.retry(|| self.system.rename(self.path(), to.path())).await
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

/// The folders that contain these entries, at any depth.
pub(crate) fn folders_of<'a>(entries: impl Iterator<Item = &'a Entry>) -> HashSet<&'a str> {
    entries.flat_map(|entry| entry.name.match_indices('/').map(|(at, _)| &entry.name[..at])).collect()
}
