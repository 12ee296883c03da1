//! The context of every operation: its caller, paths and global options.

pub mod conversion;
pub mod format;
pub mod lock_wait;
pub mod registry;

use std::sync::{Arc, Once};

use muster_app::env::{CALLER, UPLOAD_ROOT};
use muster_app::error::Failure;
use muster_app::paths::Paths;
use muster_app::question::Question;
use muster_app::report::Reporter;
use muster_engine::certificates::NodeCertificates;
use muster_files::Reach;
use muster_queue_sql::Place;
use muster_sql::Server;
use muster_store::{Documents, Store};
use muster_store_sql::SqlStore;
use muster_types::{ClusterName, Timestamp};

use crate::context::lock_wait::LockWait;
use crate::context::registry::Registry;
use crate::store::backend;
use crate::store::migrations::{preview, tables};

#[derive(Clone)]
pub struct Context {
    pub registry: Registry,
    pub reporter: Arc<dyn Reporter>,
    pub paths: Paths,
    /// `-c` or `MUSTER_CLUSTER`.
    pub cluster: Option<String>,
    pub choosing: Choosing,
    /// `--yes`: do not ask for confirmation.
    pub yes: bool,
    /// `--lock-timeout`.
    pub lock_wait: Option<Arc<LockWait>>,
    /// Whether templates may run commands on this machine when something is created.
    pub local_commands: LocalCommands,
    /// The files on this machine that a cluster file may refer to; `None`: everything readable.
    pub reach: Option<Reach>,
    /// The operator on whose behalf the controller runs this command, if that is not its own user.
    pub caller: Option<String>,
    /// Clones of the context share its connection.
    pub documents: Documents,
}

/// What a command knows about the way in which its cluster is chosen.
#[derive(Debug, Clone, Default)]
pub struct Choosing {
    /// The value of `MUSTER_CLUSTER`, if no `-c` has replaced it.
    pub inherited: Option<String>,
    /// Set for a command that changes a cluster. It names an implied cluster once.
    pub announcement: Option<Arc<Once>>,
}

/// Whether a cluster file may run programs on this machine and read the files that it names.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LocalCommands {
    /// For commands that create something.
    Allowed,
    /// Never: the file was uploaded by a remote client.
    Denied,
}

impl LocalCommands {
    pub fn from_environment() -> Self {
        if std::env::var_os(UPLOAD_ROOT).is_some() { Self::Denied } else { Self::Allowed }
    }
}

/// What this process may read for cluster files: uploaded files may refer to each other only.
pub fn reach() -> Option<Reach> {
    std::env::var_os(UPLOAD_ROOT).map(|root| Reach { root: root.into(), mounts: false })
}

impl Context {
    pub fn new(registry: Registry, reporter: Arc<dyn Reporter>, cluster: Option<String>) -> Result<Self, Failure> {
        let (local_commands, reach, caller) = (LocalCommands::from_environment(), reach(), std::env::var(CALLER).ok());
        let paths = Paths::from_environment()?;
        let documents = tables::documents(&paths);
        Ok(Self {
            registry,
            reporter,
            paths,
            cluster,
            choosing: Choosing::default(),
            yes: false,
            lock_wait: None,
            local_commands,
            reach,
            caller,
            documents,
        })
    }

    /// A context that runs nothing for a file and reads no secret again: the values of the last `up` apply.
    pub fn with_saved_secrets(&self) -> Self {
        Self { local_commands: LocalCommands::Denied, caller: None, ..self.clone() }
    }

    /// A context that reports no details.
    pub fn quiet(&self) -> Self {
        Self { reporter: self.reporter.quiet(), ..self.clone() }
    }

    /// Returns whether the user agrees, now or in advance.
    pub fn confirm(&self, question: &str) -> Result<bool, Failure> {
        self.ask(&Question::other(question))
    }

    /// The same for a question that can reach a client of the API.
    pub fn ask(&self, question: &Question) -> Result<bool, Failure> {
        Ok(self.yes || self.reporter.confirm(question)?)
    }

    /// All documents of the state.
    pub fn documents(&self) -> Documents {
        self.documents.clone()
    }

    /// The documents of a cluster, which are deleted with it.
    pub fn documents_of(&self, cluster: &ClusterName) -> Documents {
        self.documents().cluster(cluster)
    }

    /// The keys and secrets of a cluster.
    pub fn pki(&self, cluster: &ClusterName) -> Documents {
        self.documents_of(cluster).at("pki")
    }

    /// The certificates of named CAs in a cluster.
    pub fn certificates(&self, cluster: &ClusterName) -> NodeCertificates {
        NodeCertificates::new(&self.documents, cluster)
    }

    /// Whether a provider has documents or files of a cluster.
    pub fn has_used(&self, cluster: &ClusterName, provider: &str) -> Result<bool, Failure> {
        Ok(!self.documents_of(cluster).at(provider).is_empty()? || self.paths.provider(cluster, provider).exists())
    }

    /// The database, if the state is in one that several machines may share.
    pub fn shared(&self) -> Result<Option<Server>, Failure> {
        Ok(backend::server(&self.paths)?)
    }

    /// If not, there are no clusters, and `store` would create an empty state.
    pub fn has_state(&self) -> bool {
        backend::exists(&self.paths)
    }

    pub fn queue_place(&self) -> Result<Place, Failure> {
        Ok(self.shared()?.map_or_else(|| Place::Folder(self.paths.tasks()), Place::Server))
    }

    /// The first call converts a state of an earlier format.
    pub fn store(&self) -> Result<Arc<dyn Store>, Failure> {
        conversion::convert_state(self)?;
        if let Some(copy) = preview::records_file()? {
            return Ok(Arc::new(SqlStore::open(&copy)?));
        }
        if let Some(server) = self.shared()? {
            return Ok(Arc::new(SqlStore::on_server(&server, Arc::new(Timestamp::now))?));
        }
        muster_stdx::create_private_dir(&self.paths.state)?;
        Ok(Arc::new(SqlStore::open(&self.paths.database())?))
    }
}
