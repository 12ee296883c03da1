//! Information about the workspace from cargo and git.

use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result};
use serde::Deserialize;

use crate::shell::{cargo, command, read};

/// The folder with the workspace's `Cargo.toml`.
pub fn root() -> PathBuf {
    let own = Path::new(env!("CARGO_MANIFEST_DIR"));
    own.ancestors().nth(3).expect("xtask is three folders below the root").to_owned()
}

/// The fields of `cargo metadata --no-deps` that are used here, for one crate.
#[derive(Debug, Deserialize)]
pub(crate) struct Package {
    pub(crate) name: String,
    pub(crate) manifest_path: PathBuf,
    pub(crate) dependencies: Vec<Dependency>,
}

#[derive(Debug, Deserialize)]
pub(crate) struct Dependency {
    pub(crate) name: String,
    /// `None` for a normal dependency, else `dev` or `build`.
    pub(crate) kind: Option<String>,
    /// Set for crates of this workspace.
    pub(crate) path: Option<PathBuf>,
}

impl Package {
    /// The crate's folder, relative to the root.
    pub(crate) fn folder(&self) -> Result<PathBuf> {
        let folder = self.manifest_path.parent().context("a manifest lies in a folder")?;
        Ok(folder.strip_prefix(root()).context("a crate lies in the workspace")?.to_owned())
    }
}

pub(crate) fn packages() -> Result<Vec<Package>> {
    #[derive(Deserialize)]
    struct Metadata {
        packages: Vec<Package>,
    }
    let text = read(cargo(&["metadata", "--no-deps", "--offline", "--format-version", "1"]))?;
    let metadata: Metadata = serde_json::from_str(&text).context("cannot read what `cargo metadata` says")?;
    Ok(metadata.packages)
}

/// The project's files: tracked by git, or new and not ignored. Without git, as in a source archive, all
/// files except build output.
pub fn files() -> Result<Vec<PathBuf>> {
    let root = root();
    let mut files = Vec::new();
    if root.join(".git").exists() {
        let listed = read(command("git", &["ls-files", "-z", "--cached", "--others", "--exclude-standard"]))?;
        // A file that was just deleted is still listed.
        files.extend(listed.split_terminator('\0').map(PathBuf::from).filter(|path| root.join(path).is_file()));
    } else {
        walk(&root, Path::new(""), &mut files)?;
    }
    files.sort();
    files.dedup();
    Ok(files)
}

fn walk(root: &Path, folder: &Path, files: &mut Vec<PathBuf>) -> Result<()> {
    for entry in fs_err::read_dir(root.join(folder))? {
        let entry = entry?;
        let path = folder.join(entry.file_name());
        let kind = entry.file_type()?;
        if kind.is_dir() && path != Path::new("target") {
            walk(root, &path, files)?;
        } else if kind.is_file() {
            files.push(path);
        }
    }
    Ok(())
}
