//! Decides whether the state is in the files of the state folder, or in `PostgreSQL`.
//!
//! A folder belongs to one state. With another one, its sandbox nodes and virtual machines would look like leftovers.

use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};

use muster_app::env::{STORE, STORE_KEY_FILE};
use muster_app::error::Failure;
use muster_app::paths::{Paths, config_folder};
use muster_sql::{Connection, Error, Key, Server, Settings};
use muster_stdx::{FileLock, LockMode, create_private_dir, write_atomic};
use muster_store::StoreError;
use muster_types::Redacted;
use muster_types::text::{self, NotText};
use parking_lot::Mutex;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::holder::holder;
use crate::store::migrations::state_files;

/// The value of `MUSTER_STORE` for the files of the state folder.
pub const SQLITE: &str = "sqlite";
const CONFIGURATION: &str = "store.json";
const MARKER: &str = "shared-state.json";
const TIMELINE: &str = "shared-state.timeline";
const FOLDER_ID: &str = "folder-id";
/// The variables of libpq for a child process, as JSON. Its own may be meant for other databases, such as those of a cluster.
const PASSED_VARIABLES: &str = "MUSTER_STORE_VARIABLES";

static NEEDS_PRIMARY: AtomicBool = AtomicBool::new(false);
static CHOSEN: Mutex<Option<Chosen>> = Mutex::new(None);

/// What this process uses for a state folder.
struct Chosen {
    folder: PathBuf,
    shared: Option<(Configured, Server)>,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Configured {
    pub url: Redacted<String>,
    pub key_file: PathBuf,
}

/// Says in a state folder which shared state it belongs to.
#[derive(Serialize, Deserialize)]
pub(crate) struct Marker {
    pub(crate) id: String,
    pub(crate) location: String,
}

/// `None` if the state is in the folder. Connects at the first call.
pub fn server(paths: &Paths) -> Result<Option<Server>, StoreError> {
    let mut chosen = CHOSEN.lock();
    // Another process may have moved the state away.
    let is_current = |chosen: &Chosen| chosen.folder == paths.state && (chosen.shared.is_some() || !is_marked(paths));
    if !chosen.as_ref().is_some_and(is_current) {
        *chosen = Some(Chosen { folder: paths.state.clone(), shared: choose(paths)? });
    }
    Ok(chosen.as_ref().and_then(|chosen| chosen.shared.as_ref()).map(|(_, server)| server.clone()))
}

/// For a process that runs for long: after connecting to a replica, it could never write.
pub fn require_primary() {
    NEEDS_PRIMARY.store(true, Ordering::Relaxed);
}

/// The variables that open the state. Those of libpq are meant for other databases if none is configured.
pub fn credential_variables() -> Vec<&'static str> {
    let mut names = vec![STORE, STORE_KEY_FILE, PASSED_VARIABLES];
    if !matches!(Configured::read(), Ok(None)) {
        names.extend(["PGPASSWORD", "PGPASSFILE", "PGSERVICE", "PGSERVICEFILE", "PGSSLCERT", "PGSSLKEY"]);
    }
    names
}

/// Whether the folder has been used with a shared state.
pub fn is_marked(paths: &Paths) -> bool {
    paths.state.join(MARKER).exists()
}

/// Whether there may be a state. Creates none.
pub fn exists(paths: &Paths) -> bool {
    paths.database().exists() || is_marked(paths) || !matches!(Configured::read(), Ok(None))
}

/// Makes the environment of a child process lead to the state that this process uses.
pub fn pass_on(environment: &mut BTreeMap<String, String>) {
    let configured =
        CHOSEN.lock().as_ref().and_then(|chosen| chosen.shared.as_ref().map(|(configured, _)| configured.clone()));
    if let Some(Configured { url, key_file }) = configured {
        environment.insert(PASSED_VARIABLES.to_owned(), serde_json::json!(libpq_variables()).to_string());
        environment.insert(STORE.to_owned(), url.expose().clone());
        environment.insert(STORE_KEY_FILE.to_owned(), key_file.to_string_lossy().into_owned());
    } else if std::env::var_os(STORE).is_some() {
        environment.insert(STORE.to_owned(), SQLITE.to_owned());
    }
}

fn libpq_variables() -> BTreeMap<String, String> {
    let passed = std::env::var(PASSED_VARIABLES).ok().and_then(|text| serde_json::from_str(&text).ok());
    let own = |name: &str| Some((name.to_owned(), std::env::var(name).ok()?));
    passed.unwrap_or_else(|| Settings::variables().filter_map(own).collect())
}

/// Called when the process ends, which other machines and containers cannot see. If it fails, the leases expire.
pub fn release_leases(paths: &Paths) {
    let chosen = CHOSEN.lock().as_ref().map(|chosen| chosen.shared.clone());
    // A process that has not opened the state has no lease.
    let Some(shared) = chosen else { return };
    let Ok(me) = holder("") else { return };

    match shared {
        Some((_, server)) => muster_store_sql::release_own_leases(&server, &me).ok(),
        None => muster_store_sql::release_own_leases_in_file(&paths.database(), &me).ok(),
    };
}

/// Whether the cause is that the database is away, or that this controller is no longer the active one.
pub fn is_outage(failure: &Failure) -> bool {
    let Failure::Error { error, .. } = failure else { return false };
    let mut causes = error.chain().filter_map(|cause| cause.downcast_ref::<Error>());
    causes.any(|cause| matches!(cause, Error::Unavailable { .. } | Error::UnknownOutcome { .. } | Error::Deposed))
}

/// Identifies a state folder among those that share a state: host names and paths may be equal.
pub fn folder_id(paths: &Paths) -> io::Result<String> {
    create_private_dir(&paths.state)?;
    let path = paths.state.join(FOLDER_ID);
    if !path.try_exists()? {
        let _lock = FileLock::acquire(fs_err::File::open(&paths.state)?, LockMode::Exclusive)?;
        if !path.try_exists()? {
            write_atomic(&path, hex::encode(rand::random::<[u8; 16]>()).as_bytes(), 0o600)?;
        }
    }
    fs_err::read_to_string(path)
}

/// The state folder for people on other machines.
pub(crate) fn folder_name(paths: &Paths) -> String {
    format!("{}:{}", nix::unistd::gethostname().unwrap_or_default().display(), paths.state.display())
}

/// For the process that has moved the state.
pub(crate) fn switch_to(paths: &Paths, shared: Option<(Configured, Server)>) {
    *CHOSEN.lock() = Some(Chosen { folder: paths.state.clone(), shared });
}

fn choose(paths: &Paths) -> Result<Option<(Configured, Server)>, StoreError> {
    let Some(configured) = configured_for(paths)? else { return Ok(None) };
    let server = join(paths, &configured)?;
    server.require_present()?;
    Ok(Some((configured, server)))
}

/// Checks what `server` would, but changes nothing. Describes the database, if one is configured.
pub fn examine(paths: &Paths) -> Result<Option<String>, StoreError> {
    let Some(configured) = configured_for(paths)? else { return Ok(None) };
    let (marker, settings) = (marker_for_joining(paths)?, configured.settings(paths)?);
    let location = settings.location();
    let server = Server::existing(settings, &Key::read(&configured.key_file)?)?;
    marker.map_or(Ok(()), |marker| marker.require(server.as_ref().map(Server::id), &location, paths))?;
    server.as_ref().map(Server::rehearse).transpose()?;
    Ok(Some(if server.is_some() { location } else { format!("{location}, which has no state yet") }))
}

/// Fails if the folder belongs to a database, but none is configured.
fn configured_for(paths: &Paths) -> Result<Option<Configured>, StoreError> {
    if let Some(configured) = Configured::read()? {
        return Ok(Some(configured));
    }
    Marker::read(paths)?.map_or(Ok(None), |Marker { location, .. }| {
        let message = format!("the state of {} is in {location}", paths.state.display());
        Err(unusable(message, format!("set {STORE} to the URL of that database, and {STORE_KEY_FILE}")))
    })
}

/// Connects, and makes sure that the folder belongs to that state.
pub(crate) fn join(paths: &Paths, configured: &Configured) -> Result<Server, StoreError> {
    let marker = marker_for_joining(paths)?;
    let server = configured.connect(paths)?;
    if let Some(marker) = marker {
        marker.require(Some(server.id()), &server.location(), paths)?;
    } else {
        server.require_present()?;
        Marker::write(paths, &server).map_err(on_disk)?;
    }
    Ok(server)
}

/// Fails if the folder has a state of its own.
fn marker_for_joining(paths: &Paths) -> Result<Option<Marker>, StoreError> {
    let marker = Marker::read(paths)?;
    if marker.is_none() && has_own_state(paths)? {
        let message = format!("a database is configured, but {} has a state of its own", paths.state.display());
        let hint = format!(
            "move it with `muster state move URL`, use it with {STORE}={SQLITE}, or set XDG_STATE_HOME to another folder"
        );
        return Err(unusable(message, hint));
    }
    Ok(marker)
}

fn has_own_state(paths: &Paths) -> Result<bool, StoreError> {
    if !state_files::list(&paths.state).map_err(on_disk)?.is_empty()
        || !muster_store_sql::documents(&paths.state).is_empty()?
    {
        return Ok(true);
    }
    Ok(paths.database().exists()
        && count_clusters(&Connection::existing(&paths.database(), &muster_store_sql::RECORDS)?)? > 0)
}

pub(crate) fn count_clusters(records: &Connection) -> Result<usize, StoreError> {
    Ok(records.one("SELECT count(*) FROM cluster", &[])?.get::<u32>(0)? as usize)
}

impl Configured {
    /// From the environment, else from the user's configuration. `None`: the files of the state folder.
    pub fn read() -> Result<Option<Self>, StoreError> {
        let variable = |name: &str| std::env::var(name).ok().filter(|value| !value.trim().is_empty());
        let url = variable(STORE);
        if url.as_ref().is_some_and(|url| url.trim().eq_ignore_ascii_case(SQLITE)) {
            return Ok(None);
        }
        let stored: Option<Self> = Self::file().map(|file| read_json(&file)).transpose()?.flatten();
        let (stored_url, stored_key) = stored.map(|Self { url, key_file }| (url, key_file)).unzip();
        let Some(url) = url.map(Redacted::new).or(stored_url) else { return Ok(None) };
        let key_file = variable(STORE_KEY_FILE).map(PathBuf::from).or(stored_key).ok_or_else(|| {
            let hint = "use the same key on all machines; create one with `(umask 077; openssl rand -hex 32 > FILE)`";
            unusable(format!("a state in PostgreSQL needs {STORE_KEY_FILE}"), hint.to_owned())
        })?;
        Ok(Some(Self { url, key_file: std::path::absolute(key_file).map_err(on_disk)? }))
    }

    pub(crate) fn connect(&self, paths: &Paths) -> Result<Server, StoreError> {
        create_private_dir(&paths.state).map_err(on_disk)?;
        Ok(Server::open(self.settings(paths)?, &Key::read(&self.key_file)?)?)
    }

    fn settings(&self, paths: &Paths) -> Result<Settings, Error> {
        let variables = libpq_variables();
        let variable =
            |name: &str| if name == "HOME" { std::env::var(name).ok() } else { variables.get(name).cloned() };
        let settings = Settings::new(self.url.expose(), &variable)?.with_timeline_in(paths.state.join(TIMELINE));
        Ok(if NEEDS_PRIMARY.load(Ordering::Relaxed) { settings.without_replicas() } else { settings })
    }

    /// Returns the file.
    pub(crate) fn write(&self) -> io::Result<PathBuf> {
        let file = Self::file().ok_or_else(|| io::Error::other("neither HOME nor XDG_CONFIG_HOME is set"))?;
        create_private_dir(file.parent().unwrap_or(&file))?;
        write_atomic(&file, &serde_json::to_vec_pretty(self)?, 0o600)?;
        Ok(file)
    }

    /// Removes the user's configuration if it has this URL.
    pub(crate) fn remove(&self) -> Result<(), StoreError> {
        let Some(file) = Self::file() else { return Ok(()) };
        if read_json::<Self>(&file)?.is_some_and(|stored| stored.url == self.url) {
            fs_err::remove_file(file).map_err(on_disk)?;
        }
        Ok(())
    }

    fn file() -> Option<PathBuf> {
        config_folder().map(|folder| folder.join(CONFIGURATION))
    }
}

impl Marker {
    pub(crate) fn read(paths: &Paths) -> Result<Option<Self>, StoreError> {
        read_json(&paths.state.join(MARKER))
    }

    /// Fails unless the database at `location` holds the folder's state.
    fn require(&self, id: Option<&str>, location: &str, paths: &Paths) -> Result<(), StoreError> {
        if id == Some(&self.id) {
            return Ok(());
        }
        let message = format!("{location} holds another state than the one that this folder had in {}", self.location);
        let hint = format!(
            "correct the URL; if that state is lost, delete {}, and run `muster state restore BACKUP`",
            paths.state.join(MARKER).display()
        );
        Err(unusable(message, hint))
    }

    pub(crate) fn write(paths: &Paths, server: &Server) -> io::Result<()> {
        create_private_dir(&paths.state)?;
        let marker = Self { id: server.id().to_owned(), location: server.location() };
        write_atomic(&paths.state.join(MARKER), &serde_json::to_vec(&marker)?, 0o600)
    }

    pub(crate) fn remove(paths: &Paths) -> io::Result<()> {
        fs_err::remove_file(paths.state.join(MARKER))?;
        fs_err::File::open(&paths.state)?.sync_all()
    }
}

/// The error does not quote the file, which may contain a password.
fn read_json<T: DeserializeOwned>(file: &Path) -> Result<Option<T>, StoreError> {
    let text = match fs_err::read(file) {
        Ok(bytes) => text::decode(&file.display(), &bytes)
            .map_err(|error| unusable(error.to_string(), NotText::HINT.to_owned()))?,
        // A home that this user cannot enter has no settings of this user.
        Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) || !file.exists() => {
            return Ok(None);
        }
        Err(error) => return Err(on_disk(error)),
    };
    serde_json::from_str(&text).map(Some).map_err(|error| {
        let message = format!("{} is invalid in line {}, column {}", file.display(), error.line(), error.column());
        unusable(
            message,
            format!(r#"{CONFIGURATION} looks like {{"url": "postgres://HOST/DATABASE", "key_file": "/PATH"}}"#),
        )
    })
}

fn unusable(message: String, hint: String) -> StoreError {
    StoreError::Unusable { message, hint }
}

fn on_disk(source: io::Error) -> StoreError {
    StoreError::Io { operation: "find the database", source: source.into() }
}
