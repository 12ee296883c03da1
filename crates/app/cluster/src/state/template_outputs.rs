//! Stores what the commands in a cluster's templates have printed: in a file of its folder, or in a shared state as a document
//! of the same name, so that all machines give nodes the same values.

use std::io::{self, ErrorKind};
use std::path::PathBuf;

use muster_app::error::Failure;
use muster_app::paths::Paths;
use muster_store::Documents;
use muster_types::ClusterName;

use crate::context::Context;
use crate::store::files::TEMPLATE_OUTPUTS;

#[derive(Debug, Clone)]
pub enum TemplateOutputs {
    File(PathBuf),
    /// Those of the cluster.
    Shared(Documents),
}

impl TemplateOutputs {
    pub fn of(cluster: &ClusterName, context: &Context) -> Result<Self, Failure> {
        Ok(match context.shared()? {
            Some(_) => Self::Shared(context.documents_of(cluster)),
            None => Self::in_folder(cluster, &context.paths),
        })
    }

    pub(super) fn in_folder(cluster: &ClusterName, paths: &Paths) -> Self {
        Self::File(paths.cluster(cluster).join(TEMPLATE_OUTPUTS))
    }

    pub fn read(&self) -> io::Result<Option<Vec<u8>>> {
        match self {
            Self::File(path) => match fs_err::read(path) {
                Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
                content => content.map(Some),
            },
            Self::Shared(documents) => Ok(documents.get(TEMPLATE_OUTPUTS)?.map(|found| found.content)),
        }
    }

    pub fn write(&self, content: &[u8]) -> io::Result<()> {
        match self {
            Self::File(path) => {
                muster_stdx::create_private_dir(path.parent().unwrap_or(path))?;
                muster_stdx::write_atomic(path, content, 0o600)
            }
            Self::Shared(documents) => Ok(documents.put(TEMPLATE_OUTPUTS, content)?),
        }
    }

    /// Makes this place equal to another.
    pub(super) fn copy_from(&self, source: &Self) -> io::Result<()> {
        match (source.read()?, self) {
            (Some(content), _) => self.write(&content),
            (None, Self::Shared(documents)) => Ok(documents.remove(TEMPLATE_OUTPUTS)?),
            (None, Self::File(path)) if path.exists() => fs_err::remove_file(path),
            (None, Self::File(_)) => Ok(()),
        }
    }
}

impl std::fmt::Display for TemplateOutputs {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::File(path) => write!(f, "{}", path.display()),
            Self::Shared(documents) => f.write_str(&documents.full_name(TEMPLATE_OUTPUTS)),
        }
    }
}
