//! Lists the packages of a virtual environment and their files, from the list that pip writes for each.

use std::path::{Component, Path, PathBuf};

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;

use crate::apply::steps::{StepError, files};

/// What `python3 -m venv` creates, besides pip itself and the paths with Python's version.
const SKELETON: [&str; 9] = [
    "pyvenv.cfg",
    "lib64",
    "include",
    "bin/python",
    "bin/python3",
    "bin/activate",
    "bin/activate.csh",
    "bin/activate.fish",
    "bin/Activate.ps1",
];

/// The list of files of a package that pip has installed by its `setup.py`. Its paths are relative to the list.
const EGG_FILES: &str = "installed-files.txt";

/// An installed package.
pub(super) struct Distribution {
    /// In lower case, with underscores.
    pub(super) name: String,
    pub(super) version: String,
    /// Its folder `NAME-VERSION.dist-info` or `NAME-VERSION-PYTHON.egg-info`, relative to the environment.
    pub(super) metadata: PathBuf,
}

pub(super) struct RecordedFile {
    /// Relative to the environment.
    pub(super) path: PathBuf,
    pub(super) size: Option<u64>,
    pub(super) sha256: Option<String>,
}

impl Distribution {
    pub(super) fn of(metadata: PathBuf) -> Option<Self> {
        // Packages may have copies of others in their own folders.
        metadata.parent().filter(|folder| folder.ends_with("site-packages"))?;
        let (name, version) = match metadata.file_name()?.to_str()?.rsplit_once('.')? {
            (stem, "dist-info") => stem.rsplit_once('-')?,
            (stem, "egg-info") => stem.split('-').next().zip(stem.split('-').nth(1))?,
            _ => return None,
        };
        Some(Self { name: name.to_lowercase().replace(['-', '.'], "_"), version: version.to_owned(), metadata })
    }

    /// What installs it again. One that came from a URL must not be looked up in an index, where others may own its name.
    pub(super) fn requirement(&self, folder: &Path) -> String {
        // An egg does not say where it came from.
        let has_url = |text: String| text.lines().any(|line| !line.starts_with('-') && line.contains('/'));
        let may_be_of_url = self.is_egg() && fs_err::read_to_string(folder.join("requirements.txt")).is_ok_and(has_url);
        if may_be_of_url || folder.join(&self.metadata).join("direct_url.json").exists() {
            return format!("--requirement={}/requirements.txt", folder.display());
        }
        format!("{}=={}", self.name, self.version)
    }

    fn is_egg(&self) -> bool {
        self.metadata.extension().is_some_and(|ending| ending == "egg-info")
    }

    /// Leaves out bytecode, which Python rewrites, and paths outside of the environment.
    pub(super) fn files(&self, folder: &Path) -> Result<Vec<RecordedFile>, StepError> {
        let list = folder.join(&self.metadata).join(if self.is_egg() { EGG_FILES } else { "RECORD" });
        // The metadata of an egg may be a single file.
        let text = if list.exists() { files::read(&list)?.unwrap_or_default() } else { Vec::new() };
        let text = String::from_utf8_lossy(&text);
        if self.is_egg() {
            let paths = text.lines().chain([EGG_FILES]).filter_map(|name| joined(&self.metadata, name));
            let paths = paths.filter(|_| !text.is_empty());
            return Ok(paths.map(|path| RecordedFile { path, size: None, sha256: None }).collect());
        }

        let file = |line: &str| {
            let [size, hash, name] = line.rsplitn(3, ',').collect::<Vec<_>>()[..] else { return None };
            let path = joined(self.metadata.parent()?, name.trim_matches('"'))?;
            let sha256 = hash.strip_prefix("sha256=").and_then(|hash| URL_SAFE_NO_PAD.decode(hash).ok());
            Some(RecordedFile { path, size: size.parse().ok(), sha256: sha256.map(hex::encode) })
        };
        Ok(text.lines().filter_map(file).collect())
    }
}

/// `None` for bytecode, and for a path that leaves the environment.
fn joined(folder: &Path, relative: &str) -> Option<PathBuf> {
    let mut path = folder.to_owned();
    for part in Path::new(relative).components() {
        match part {
            Component::Normal(part) if part != "__pycache__" => path.push(part),
            Component::ParentDir if path.pop() => {}
            _ => return None,
        }
    }
    Some(path)
}

pub(super) fn distributions(folder: &Path) -> Vec<Distribution> {
    let sites = pythons(folder).map(|python| Path::new("lib").join(python).join("site-packages"));
    let entries = sites.flat_map(|site| names_in(folder.join(&site)).map(move |name| site.join(name)));
    entries.filter_map(Distribution::of).collect()
}

/// The paths of the environment itself that exist.
pub(super) fn skeleton(folder: &Path) -> Vec<String> {
    let mut paths = SKELETON.map(str::to_owned).to_vec();
    for python in pythons(folder) {
        paths.extend([format!("bin/{python}"), format!("include/{python}"), format!("lib/{python}/site-packages")]);
    }
    paths.retain(|path| folder.join(path).symlink_metadata().is_ok());
    paths
}

/// Whether it has all that `python3 -m venv` creates.
pub(super) fn is_complete(folder: &Path) -> bool {
    SKELETON.iter().all(|path| folder.join(path).exists())
        && distributions(folder).iter().any(|package| package.name == "pip")
}

fn pythons(folder: &Path) -> impl Iterator<Item = String> {
    names_in(folder.join("lib")).filter(|name| name.starts_with("python"))
}

fn names_in(folder: PathBuf) -> impl Iterator<Item = String> {
    fs_err::read_dir(folder).into_iter().flatten().flatten().filter_map(|entry| entry.file_name().into_string().ok())
}
