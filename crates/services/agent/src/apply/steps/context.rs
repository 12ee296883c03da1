//! Defines the node and the resources that steps work with, and their results.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use muster_cloudinit::content::{ContentHash, Manifest};
use muster_cloudinit::{Barred, Item, Step};
use muster_program::{Output, Systemctl};
use muster_sys::SEARCH_PATH;
use muster_types::NodeName;
use muster_types::host_facts::HostFacts as _;
use parking_lot::Mutex;

use super::content::ContentStore;
use super::directory::rows::Rows;
use super::directory::{Answers, Directory, FileCache};
use super::error::StepError;
use super::grants::terms::Terms;
use super::kinds::software::package_route::offers::PackageRoute;
use crate::apply::journal::StepDetails;
use crate::apply::limit::Limit;
use crate::apply::subprocess::StepLog;
use crate::resources::facts::HostFiles;

/// The folder of the store of content, in that of the applier.
const CONTENT: &str = "content";

/// The node, or in tests a folder in its place.
#[derive(Debug, Clone)]
pub(crate) struct Machine {
    root: PathBuf,
    node: NodeName,
    answers: Arc<Answers>,
    pub(super) account_files: Arc<FileCache<Rows>>,
    /// The number of the newest record in the ledger, once that has been read.
    pub(super) last_order: Arc<Mutex<Option<usize>>>,
    /// No step gives these accounts and keys access.
    pub(in crate::apply) barred: Arc<Mutex<Barred>>,
    /// Those of the run or the revocation in progress.
    terms: Arc<Mutex<Arc<Terms>>>,
    /// Whether the program only previews it. It is then an existing host, which may have no claim yet.
    pub(in crate::apply) is_without_agent: bool,
    pub(in crate::apply) content: Arc<ContentStore>,
    /// Those that have come with a preview, which stores nothing.
    pub(in crate::apply) sent_manifests: Arc<BTreeMap<ContentHash, Arc<Manifest>>>,
    /// In a preview, the records of copies as the handover would leave them: JSON, by their keys.
    pub(super) planned_records: Arc<BTreeMap<String, Vec<u8>>>,
    pub(in crate::apply) package_route: Arc<PackageRoute>,
    /// Of the step that is running.
    warnings: Arc<Mutex<Vec<String>>>,
    /// Units for which systemd is not asked again.
    pub(super) known_units: Arc<[super::systemd::Status]>,
}

impl Machine {
    pub(crate) fn new(root: PathBuf, node: NodeName) -> Self {
        Self {
            content: Arc::new(ContentStore::new(root.join("var/lib/muster/apply").join(CONTENT))),
            sent_manifests: Arc::default(),
            planned_records: Arc::default(),
            package_route: Arc::default(),
            root,
            node,
            answers: Arc::default(),
            account_files: Arc::default(),
            last_order: Arc::default(),
            barred: Arc::default(),
            terms: Arc::default(),
            is_without_agent: false,
            warnings: Arc::default(),
            known_units: Arc::default(),
        }
    }

    /// `folder` is that of the applier.
    pub(in crate::apply) fn with_content_in(self, folder: &Path) -> Self {
        Self { content: Arc::new(ContentStore::new(folder.join(CONTENT))), ..self }
    }

    /// The same machine, which asks directories again.
    pub(in crate::apply) fn without_cache(&self) -> Self {
        Self {
            barred: Arc::clone(&self.barred),
            content: Arc::clone(&self.content),
            is_without_agent: self.is_without_agent,
            package_route: Arc::clone(&self.package_route),
            ..Self::new(self.root.clone(), self.node.clone())
        }
    }

    pub(in crate::apply) fn terms(&self) -> Arc<Terms> {
        Arc::clone(&self.terms.lock())
    }

    pub(in crate::apply) fn set_terms(&self, terms: Terms) {
        *self.terms.lock() = Arc::new(terms);
    }

    pub(crate) fn directory(&self) -> Directory<'_> {
        Directory::new(&self.root, &self.answers)
    }

    pub(in crate::apply) fn warn(&self, warning: String) {
        let mut warnings = self.warnings.lock();
        if !warnings.contains(&warning) {
            warnings.push(warning);
        }
    }

    pub(in crate::apply) fn take_warnings(&self) -> Vec<String> {
        std::mem::take(&mut self.warnings.lock())
    }

    pub(in crate::apply) fn node(&self) -> &NodeName {
        &self.node
    }

    pub(crate) fn root(&self) -> &Path {
        &self.root
    }

    /// Whether this is the node itself: a folder has no host name, mounts or power state.
    pub(in crate::apply) fn is_live(&self) -> bool {
        self.root == Path::new("/")
    }

    pub(in crate::apply) fn has_systemd(&self) -> bool {
        self.facts().has_systemd()
    }

    /// `None` if the node does not run systemd.
    pub(in crate::apply) fn systemctl(&self) -> Option<Systemctl> {
        Systemctl::below(&self.root).filter(|_| self.has_systemd())
    }

    pub(in crate::apply) fn facts(&self) -> HostFiles<'_> {
        HostFiles(&self.root)
    }

    /// The reverse of `inside`.
    pub(in crate::apply) fn path_on_node(&self, path: &Path) -> String {
        Path::new("/").join(path.strip_prefix(&self.root).unwrap_or(path)).to_string_lossy().into_owned()
    }

    /// The location of an absolute path of the node.
    pub(crate) fn inside(&self, path: &str) -> PathBuf {
        self.root.join(path.trim_start_matches('/'))
    }

    /// Finds a program by name; the `PATH` of the node is not used.
    pub(in crate::apply) fn find(&self, name: &str) -> Option<PathBuf> {
        SEARCH_PATH.split(':').map(|folder| self.inside(folder).join(name)).find(|path| path.is_file())
    }
}

/// The resources for running a step.
#[expect(clippy::struct_excessive_bools, reason = "independent facts about the run")]
pub(in crate::apply) struct Context<'a> {
    pub(in crate::apply) machine: &'a Machine,
    pub(in crate::apply) step: &'a Step,
    pub(in crate::apply) log: &'a mut StepLog,
    /// Folder for scripts; only root can access it.
    pub(in crate::apply) scratch: &'a Path,
    /// Decides when programs of the step are stopped.
    pub(in crate::apply) limit: Limit,
    /// Notes from the last time that the step was done, possibly with other content.
    pub(in crate::apply) memo: StepDetails,
    /// Whether this same step was started before but did not end; `memo` then contains its notes.
    pub(in crate::apply) interrupted: bool,
    /// Whether the agent was stopped during this same step; programs that it started may still be running.
    pub(in crate::apply) left_over: bool,
    /// Whether a mount may cover files: a boot restores the mounts, and a new machine has only the files of its image.
    pub(in crate::apply) may_hide_files: bool,
    /// Whether files that others have changed stay as they are, as in a revert or a boot.
    pub(in crate::apply) spares_edits: bool,
    /// A copy calls it with the paths that it is about to change, which makes their watchers due. An entry of `ensure`
    /// calls it before its command, whose paths are unknown.
    pub(in crate::apply) before_change: &'a (dyn Fn(&[PathBuf]) -> io::Result<()> + Sync),
    /// Whether the plan allows the step to remove this item.
    pub(in crate::apply) is_approved: &'a (dyn Fn(&Item) -> bool + Sync),
    /// Records which process executes the step.
    pub(in crate::apply) running: &'a mut (dyn FnMut((u32, u64)) -> io::Result<()> + Send),
    /// Records how far the step is, for use after a crash.
    pub(in crate::apply) note: &'a mut (dyn FnMut(StepDetails) -> io::Result<()> + Send),
}

/// The result of a successful step.
#[derive(Debug, Default)]
pub(in crate::apply) struct Applied {
    pub(in crate::apply) changed: bool,
    pub(in crate::apply) memo: StepDetails,
    pub(in crate::apply) warnings: Vec<String>,
    /// The pipes of background processes that the step has left.
    pub(in crate::apply) output: Option<Output>,
}

impl Applied {
    pub(super) fn changed(changed: bool) -> Self {
        Self { changed, ..Self::default() }
    }
}

/// Runs on a separate thread, so that the agent can answer requests meanwhile.
pub(super) async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, StepError> + Send + 'static,
) -> Result<T, StepError> {
    tokio::task::spawn_blocking(work).await.map_err(|error| StepError::Journal(io::Error::other(error)))?
}
