//! Holds the settings and the folders of the node, and keeps its report.

use std::cell::Cell;
use std::io;
use std::path::{Path, PathBuf};

use muster_backup::{
    Attempt, DataStatus, Definition, Fault, Message, NodeSettings, REPORT_FILE, Report, SETTINGS_FILE, STATE_FOLDER,
    Source,
};
use muster_stdx::{FileLock, LockMode, append_private, create_private_dir, write_atomic};
use muster_types::Timestamp;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::backup::random_id;
use crate::files::remove_all;

pub struct Node<'a> {
    /// `/`, except in tests. The paths of data are not below it.
    root: PathBuf,
    pub(crate) settings: NodeSettings,
    /// A random name of this run, by which the `save` scripts of several entries know that they belong together.
    pub(crate) run: String,
    output: &'a dyn Fn(Message),
    has_failed: Cell<bool>,
}

impl<'a> Node<'a> {
    pub fn open(root: &Path, output: &'a dyn Fn(Message)) -> Result<Self, Fault> {
        let path = root.join(SETTINGS_FILE.trim_start_matches('/'));
        let unreadable =
            |cause: String| Fault::new(cause, "run `muster up`, and `muster upgrade` if that does not help");
        let text = fs_err::read(&path).map_err(|error| unreadable(error.to_string()))?;
        // The parser's own message may quote a secret.
        let settings =
            serde_json::from_slice(&text).map_err(|_| unreadable(format!("cannot parse {SETTINGS_FILE}")))?;
        Ok(Self { root: root.to_owned(), settings, run: random_id(), output, has_failed: Cell::new(false) })
    }

    pub fn has_failed(&self) -> bool {
        self.has_failed.get()
    }

    pub(crate) fn inside(&self, path: &str) -> PathBuf {
        self.root.join(path.trim_start_matches('/'))
    }

    /// A path in its own folder.
    pub(crate) fn own(&self, name: &str) -> PathBuf {
        self.inside(STATE_FOLDER).join(name)
    }

    /// An empty folder there.
    pub(crate) fn scratch(&self, name: &str) -> io::Result<PathBuf> {
        let folder = self.own(name);
        remove_all(&folder)?;
        create_private_dir(&folder)?;
        Ok(folder)
    }

    pub(crate) fn say(&self, message: Message) {
        self.has_failed.set(self.has_failed() || matches!(message, Message::Failed { .. }));
        (self.output)(message);
    }

    pub(crate) fn progress(&self, text: impl Into<String>) {
        self.say(Message::Progress(text.into()));
    }

    pub(crate) fn notice(&self, text: impl Into<String>) {
        self.say(Message::Notice(text.into()));
    }

    /// Reports a failure, and returns it for the report.
    pub(crate) fn fail(&self, key: Option<&str>, fault: Fault) -> Attempt {
        self.say(Message::Failed { key: key.map(str::to_owned), fault: fault.clone() });
        Attempt { time: Timestamp::now(), fault }
    }

    /// Everything but listing holds this lock.
    pub(crate) fn lock(&self) -> io::Result<FileLock> {
        create_private_dir(&self.own(""))?;
        let open = || append_private(&self.own("lock"));
        if let Some(lock) = FileLock::try_acquire(open()?, LockMode::Exclusive)? {
            return Ok(lock);
        }
        self.progress("waiting for a backup or restore that runs on the node");
        FileLock::acquire(open()?, LockMode::Exclusive)
    }

    pub(crate) fn source(&self) -> Result<&Source, Fault> {
        let fault = || Fault::new(format!("{} has no data that is backed up", self.settings.node), "run `muster up`");
        self.settings.source.as_ref().ok_or_else(fault)
    }

    pub(crate) fn all_data(&self) -> impl Iterator<Item = &Definition> {
        self.settings.source.iter().flat_map(|source| &source.data)
    }

    pub(crate) fn data(&self, key: &str) -> Result<&Definition, Fault> {
        let fault = || Fault::new(format!("{} does not back up {key}", self.settings.node), "run `muster up`");
        self.all_data().find(|data| data.key == key).ok_or_else(fault)
    }

    /// The default if the file is missing.
    pub(crate) fn read<T: DeserializeOwned + Default>(&self, name: &str) -> io::Result<T> {
        let path = self.own(name);
        match fs_err::read(&path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(T::default()),
            text => serde_json::from_slice(&text?)
                .map_err(|error| io::Error::other(format!("cannot parse {}: {error}", path.display()))),
        }
    }

    pub(crate) fn write(&self, name: &str, value: &impl Serialize) -> io::Result<()> {
        write_atomic(&self.own(name), &serde_json::to_vec(value)?, 0o600)
    }

    /// A damaged report is replaced, and the next `up` prepares the node again.
    pub(crate) fn report(&self) -> Report {
        self.read(REPORT_FILE).unwrap_or_default()
    }

    pub(crate) fn update_report(&self, change: impl FnOnce(&mut Report)) -> io::Result<()> {
        let mut report = self.report();
        change(&mut report);
        self.write(REPORT_FILE, &report)
    }

    pub(crate) fn update_status(&self, key: &str, change: impl FnOnce(&mut DataStatus)) -> io::Result<()> {
        self.update_report(|report| change(report.data.entry(key.to_owned()).or_default()))
    }
}
