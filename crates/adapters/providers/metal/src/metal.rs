//! The state that all operations of the provider share.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use muster_doc::Tree;
use muster_provider::{Agents, BootChangeKind, Documents, ImageContent, ImageRequest, OpenContext, ProviderError};
use muster_stdx::Supervisor;
use muster_types::{MachineId, NodeName};
use parking_lot::Mutex;
use tokio::sync::OnceCell;

use crate::boot::own_service::OwnService;
use crate::file::definition::Mode;
use crate::file::settings::Settings;
use crate::images::Images;
use crate::messages::ServedFile;
use crate::power::Bmcs;
use crate::record::{Record, Records};

const BOOT_TIMEOUT: Duration = Duration::from_mins(30);
const INSTALLER_TIMEOUT: Duration = Duration::from_mins(90);
const COMMAND_TIMEOUT: Duration = Duration::from_secs(20);

pub(crate) struct Metal {
    pub(crate) program: PathBuf,
    pub(crate) scope: String,
    pub(crate) folder: PathBuf,
    pub(crate) runtime_dir: PathBuf,
    /// The cluster's settings, as in the file and as read.
    pub(crate) block: Option<Tree>,
    pub(crate) settings: Settings,
    pub(crate) documents: Documents,
    pub(crate) records: Records,
    pub(crate) bmcs: Bmcs,
    pub(crate) images: Arc<Images>,
    pub(crate) own_service: OwnService,
    pub(crate) links: crate::boot::link::Links,
    pub(crate) agents: OnceLock<Arc<dyn Agents>>,
    pub(crate) supervisor: Supervisor,
    /// What the approved plan allows, and has not been used yet.
    pub(crate) permits: Mutex<Vec<(NodeName, BootChangeKind)>>,
    /// Those that the file names, and those that are being given to machines.
    pub(crate) reserved: Mutex<BTreeSet<Ipv4Addr>>,
    pub(crate) waiting_for: Mutex<BTreeMap<MachineId, Wait>>,
    pub(crate) warnings: Mutex<Vec<String>>,
    /// What removed machines have kept.
    pub(crate) remains: Mutex<Vec<String>>,
    served_program: OnceCell<ServedFile>,
}

impl Metal {
    pub(crate) fn new(program: &Path, settings: Settings, context: OpenContext) -> Self {
        Self {
            program: program.to_owned(),
            records: Records::new(&context.documents),
            bmcs: Bmcs::new(settings.clone(), context.credentials, &context.documents),
            images: Arc::new(Images::new(program, &context.images, settings.mirror.clone())),
            own_service: OwnService::new(program, &context.data_dir, &context.runtime_dir),
            scope: context.scope,
            folder: context.data_dir,
            runtime_dir: context.runtime_dir,
            block: context.settings,
            documents: context.documents,
            settings,
            links: crate::boot::link::Links::default(),
            agents: OnceLock::new(),
            supervisor: Supervisor::new(),
            permits: Mutex::default(),
            reserved: Mutex::default(),
            waiting_for: Mutex::default(),
            warnings: Mutex::default(),
            remains: Mutex::default(),
            served_program: OnceCell::new(),
        }
    }

    pub(crate) fn boot_timeout(&self, mode: Mode) -> Duration {
        self.settings.boot_timeout.unwrap_or(if mode == Mode::Installer { INSTALLER_TIMEOUT } else { BOOT_TIMEOUT })
    }

    pub(crate) fn image_request(&self, image: Option<&String>, content: &ImageContent) -> ImageRequest {
        ImageRequest { image: image.cloned(), content: content.clone(), settings: self.block.clone(), refresh: false }
    }

    pub(crate) fn keep_images(&self) -> Result<(), ProviderError> {
        self.images.keep(&self.scope, &self.folder.join("images"), &self.records.all()?)
    }

    /// The program for machines, which are x86-64.
    pub(crate) fn program_path(&self) -> Result<PathBuf, ProviderError> {
        let failed = |reason| {
            ProviderError::permanent("provide this program to nodes", reason).hint(muster_provider::PROGRAM_HINT)
        };
        muster_provider::program_for(&self.program, "x86_64").map_err(failed)
    }

    pub(crate) async fn served_program(&self) -> Result<ServedFile, ProviderError> {
        let path = self.program_path()?;
        let read = || async {
            let hashed = tokio::task::spawn_blocking(move || ServedFile::of("muster", &path)).await;
            hashed.map_err(io::Error::other)?
        };
        let unreadable =
            |error| ProviderError::permanent("provide this program to nodes", "cannot read it").source(error);
        self.served_program.get_or_try_init(read).await.cloned().map_err(unreadable)
    }

    pub(crate) fn agents(&self) -> io::Result<&dyn Agents> {
        self.agents.get().map(AsRef::as_ref).ok_or_else(|| io::Error::other("the agents cannot be reached from here"))
    }

    /// Runs a short command through the machine's agent.
    pub(crate) async fn run_on(&self, record: &Record, command: &str) -> io::Result<()> {
        tokio::time::timeout(COMMAND_TIMEOUT, self.agents()?.run(&record.name, command, Path::new("/dev/null"))).await?
    }

    pub(crate) fn is_permitted(&self, node: &NodeName, is_meant: impl Fn(&BootChangeKind) -> bool) -> bool {
        self.permits.lock().iter().any(|(own, kind)| own == node && is_meant(kind))
    }

    /// For a machine that is known to run only the first stage.
    pub(crate) fn permit_reset(&self, node: &NodeName) {
        self.permits.lock().push((node.clone(), BootChangeKind::Reset));
    }

    /// One plan allows one installation.
    pub(crate) fn use_up_permits(&self, node: &NodeName) {
        self.permits.lock().retain(|(own, _)| own != node);
    }

    pub(crate) fn leave(&self, node: &NodeName, text: &str) {
        self.warn(node, text);
        self.remains.lock().push(format!("{node}: {text}"));
    }

    pub(crate) fn warn(&self, node: &NodeName, text: &str) {
        self.warnings.lock().push(format!("{node}: {text}"));
    }
}

/// What the boot of a machine waits for.
pub(crate) struct Wait {
    pub(crate) reason: String,
    /// Whether that is the upload of files to the boot service, which adds its progress to the reason.
    pub(crate) is_upload: bool,
}
