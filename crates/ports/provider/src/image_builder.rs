//! Building images for machines: an optional interface of providers that build their own.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use async_trait::async_trait;
use muster_doc::Tree;
use muster_types::Timestamp;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::ProviderError;

/// Where images are stored.
#[derive(Debug, Clone)]
pub struct ImageContext {
    /// Machines run from the files in this folder, so it must be kept like their data.
    pub images_dir: PathBuf,
    /// Downloads; may be deleted at any time.
    pub cache_dir: PathBuf,
}

/// The id of a built image: identical content has the same id.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, JsonSchema, Serialize, Deserialize)]
#[serde(transparent)]
pub struct ImageId(pub String);

impl std::fmt::Display for ImageId {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.pad(&self.0)
    }
}

/// Describes an image by its content.
#[derive(Debug, Clone, Default)]
pub struct ImageRequest {
    /// The base image as named in a cluster file; `None` for the provider's default.
    pub image: Option<String>,
    /// Has scripts only for builders that run them.
    pub content: ImageContent,
    /// The provider's block of the cluster file, already checked.
    pub settings: Option<Tree>,
    /// Build again with the current packages from the package servers. Existing machines keep their image.
    pub refresh: bool,
}

/// What an image has in addition to its base, for every provider. Repositories, archives and Python packages of recipes arrive as
/// scripts. It is stored as its `entries`.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(from = "BTreeSet<String>", into = "BTreeSet<String>")]
pub struct ImageContent {
    /// As `apt-get install` takes them.
    pub packages: BTreeSet<String>,
    /// They run in this order, after the packages are installed.
    pub scripts: BTreeSet<SetupScript>,
}

/// A shell script that runs in an image.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct SetupScript {
    /// One word, for display.
    pub name: String,
    pub text: String,
}

impl ImageContent {
    pub fn of_packages(packages: BTreeSet<String>) -> Self {
        Self { packages, scripts: BTreeSet::new() }
    }

    pub fn is_empty(&self) -> bool {
        self.packages.is_empty() && self.scripts.is_empty()
    }

    /// Each package, and each script below a line with its name. Ids and keys of images are hashes of these.
    pub fn entries(&self) -> BTreeSet<String> {
        let scripts = self.scripts.iter().map(|SetupScript { name, text }| format!("{name}\n{text}"));
        self.packages.iter().cloned().chain(scripts).collect()
    }

    /// The names of the packages and scripts, sorted, for display.
    pub fn names(&self) -> Vec<String> {
        let scripts = self.scripts.iter().map(|script| &script.name);
        let mut names: Vec<String> = self.packages.iter().chain(scripts).cloned().collect();
        names.sort();
        names
    }
}

impl From<ImageContent> for BTreeSet<String> {
    fn from(content: ImageContent) -> Self {
        content.entries()
    }
}

impl From<BTreeSet<String>> for ImageContent {
    fn from(entries: BTreeSet<String>) -> Self {
        let mut content = Self::default();
        for entry in entries {
            match entry.split_once('\n') {
                Some((name, text)) => {
                    content.scripts.insert(SetupScript { name: name.to_owned(), text: text.to_owned() })
                }
                None => content.packages.insert(entry),
            };
        }
        content
    }
}

/// The progress of a build, for display.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BuildProgress {
    /// `installing 34 packages`
    pub step: String,
    /// The latest line of output; may be empty.
    pub detail: String,
}

#[derive(Debug, Clone, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
pub struct BuiltImage {
    pub id: ImageId,
    /// The name in cluster files of this image or of its base.
    pub image: String,
    /// The added packages; empty for a base image.
    pub packages: BTreeSet<String>,
    /// The size of what it adds to its base.
    pub bytes: u64,
    pub built_at: Timestamp,
    /// Machines and images that need it, for display; it can only be removed if there are none.
    pub used_by: Vec<String>,
    /// The images that are based on it. `used_by` begins with one entry for each.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub base_of: Vec<ImageId>,
}

#[async_trait]
pub trait ImageBuilder: Send + Sync {
    /// Whether requests may contain setup scripts. Otherwise each node runs them itself.
    fn runs_setup_scripts(&self) -> bool {
        false
    }

    /// Whether `build_image` would return immediately. Changes nothing.
    async fn is_built(&self, request: &ImageRequest) -> Result<bool, ProviderError>;

    /// Ensures that the image exists. If it is already being built, this waits for that build. An interrupted build leaves nothing
    /// that could be mistaken for an image, and the next one reuses what it can. Does nothing for images that are only mounted
    /// into machines, such as one without additional software.
    async fn build_image(
        &self,
        request: &ImageRequest,
        progress: &(dyn Fn(BuildProgress) + Send + Sync),
    ) -> Result<Option<BuiltImage>, ProviderError>;

    /// The package files that a running machine lacks compared with the request, for one that cannot download them. `status` is
    /// the machine's record of installed packages, in dpkg's format. Empty if the provider has no packages to offer.
    async fn packages(
        &self,
        _request: &ImageRequest,
        _status: &str,
        _progress: &(dyn Fn(BuildProgress) + Send + Sync),
    ) -> Result<Vec<PathBuf>, ProviderError> {
        Ok(Vec::new())
    }

    /// Imports an image under a name: a tar archive of a root file system, or an OCI image archive. Replaces an image of the same
    /// name; existing machines keep theirs.
    async fn import(
        &self,
        _image: &str,
        _file: &Path,
        _progress: &(dyn Fn(BuildProgress) + Send + Sync),
    ) -> Result<BuiltImage, ProviderError> {
        Err(ProviderError::permanent("import the image", "this provider does not support it"))
    }

    async fn list(&self) -> Result<Vec<BuiltImage>, ProviderError>;

    /// Removes an image that is not in use; otherwise the error says what uses it.
    async fn remove(&self, id: &ImageId) -> Result<(), ProviderError>;

    /// The images that `prune` is certain to remove.
    async fn unused(&self) -> Result<Vec<BuiltImage>, ProviderError> {
        Ok(self.list().await?.into_iter().filter(|image| image.used_by.is_empty()).collect())
    }

    /// Removes all images that are not in use, and the remains of failed or interrupted builds; returns the images.
    async fn prune(&self) -> Result<Vec<BuiltImage>, ProviderError>;
}
