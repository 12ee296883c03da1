//! Lists the trees and large files of an upload or an unpacked version. They are not among its files, but known by hash.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use muster_app::error::Failure;
use muster_cloudinit::content::Content;
use muster_engine::ContentStore;
use muster_engine::compile::files::{ContentSource, Root, Scan, Verified};
use muster_files::KnownCopies;
use muster_store::Documents;
use muster_types::ClusterName;
use serde::{Deserialize, Serialize};

use crate::context::Context;

/// The list, among the files.
pub const LIST: &str = ".muster/copies.json";
/// The folder, among the files, with the content that a client has sent. Each file is named by its hash.
pub const SENT_CONTENT: &str = ".muster/content";
/// How often a controller asks a client for content: for the manifests, and then for the files.
pub const ROUNDS: [Round; 2] = [Round::Manifests, Round::Files];

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct CopyList {
    /// By their paths on the author's machine, without the first `/`.
    pub scans: BTreeMap<String, Scan>,
    /// The cluster whose stored content may be used.
    pub cluster: Option<ClusterName>,
    /// The contents that a command needs which gives nothing to nodes. `None`: all.
    pub needed: Option<BTreeSet<Content>>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Round {
    Manifests,
    Files,
}

/// The content that was sent, and that in the state.
struct Available {
    sent: PathBuf,
    stored: ContentStore,
}

impl CopyList {
    /// `root` is the folder with the files. `None` if they have no copies.
    pub fn read(root: &Path) -> Result<Option<Self>, Failure> {
        match fs_err::read(root.join(LIST)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            text => Ok(Some(serde_json::from_slice(&text?).map_err(anyhow::Error::from)?)),
        }
    }

    pub fn write(&self, root: &Path) -> Result<(), Failure> {
        let file = root.join(LIST);
        muster_stdx::create_private_dir(file.parent().unwrap_or(root))?;
        Ok(muster_stdx::write_atomic(&file, &self.encode()?, 0o600)?)
    }

    pub fn encode(&self) -> Result<Vec<u8>, Failure> {
        Ok(serde_json::to_vec(self).map_err(anyhow::Error::from)?)
    }

    pub fn roots(&self) -> impl Iterator<Item = Root> {
        self.scans.values().map(|scan| scan.root)
    }

    /// What the client has to send in a round, after it has sent that of the earlier ones. Blocks.
    pub fn lacking(&self, round: Round, root: &Path, context: &Context) -> Result<Vec<Content>, Failure> {
        let available = self.available(root, context);
        let incomplete = available.stored.incomplete(self.roots())?;
        let mut contents = Vec::new();
        for root in incomplete {
            match round {
                Round::Manifests => contents.extend(root.is_tree.then_some(root.content)),
                Round::Files => contents.extend(root.contents(&available)?.into_iter().skip(usize::from(root.is_tree))),
            }
        }
        if let (Round::Files, Some(needed)) = (round, &self.needed) {
            contents.retain(|content| needed.contains(content));
        }
        Ok(available.stored.absent(contents)?)
    }

    pub(crate) fn into_known(self, root: &Path, context: &Context) -> KnownCopies {
        KnownCopies { source: Arc::new(self.available(root, context)), scans: self.scans }
    }

    fn available(&self, root: &Path, context: &Context) -> Available {
        let documents = self.cluster.as_ref().map_or_else(Documents::in_memory, |name| context.documents_of(name));
        Available { sent: root.join(SENT_CONTENT), stored: ContentStore::of(&documents) }
    }
}

impl ContentSource for Available {
    fn open(&self, content: Content) -> io::Result<Box<dyn Read + Send>> {
        match fs_err::File::open(self.sent.join(content.hash.to_string())) {
            Ok(file) => Ok(Verified::boxed(file, content, "it has changed on its way to the controller".to_owned())),
            Err(error) if error.kind() == io::ErrorKind::NotFound => self.stored.open(content),
            // The path would show the hash.
            Err(error) => Err(error.kind().into()),
        }
    }
}
