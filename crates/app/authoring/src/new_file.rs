//! Writes new cluster files, for `init` and the importers.

use std::path::{Component, Path, PathBuf};

use muster_app::error::Failure;
use muster_cluster::context::Context;
use muster_cluster::file::read::{ReadOptions, folder};
use muster_engine::compile::{Compiled, Source};

/// The line for files whose groups have `hosts`.
pub const NAMES_AFTER_HOSTS: &str = "node_names: hosts # nodes have the names of their hosts\n";

/// The text of a cluster file that has not been written yet.
pub struct NewFile(String);

impl NewFile {
    pub fn new(text: &str) -> Self {
        Self(text.to_owned())
    }

    pub fn text(&self) -> &str {
        &self.0
    }

    /// Reads it as `up` will when it is at this path.
    pub fn check(&self, path: &Path, context: &Context) -> Result<Compiled, Failure> {
        let source =
            Source { path: path.display().to_string(), text: self.0.clone().into_bytes(), folder: folder(path) };
        context.compile_source(source, &ReadOptions::default())
    }

    pub fn write(&self, path: &Path, mode: u32) -> Result<(), Failure> {
        write_new(path, &self.0, mode)
    }
}

/// Fails if something is at this path already.
pub fn require_unused(path: &Path) -> Result<(), Failure> {
    if !path.exists() {
        return Ok(());
    }
    let message = format!("{} already exists; nothing was written", path.display());
    Err(Failure::usage(message, "choose another file with `-o FILE`, or use the existing one: `muster up`"))
}

/// Also for the files that a cluster file refers to.
pub fn write_new(path: &Path, text: &str, mode: u32) -> Result<(), Failure> {
    require_unused(path)?;
    let whole = std::path::absolute(path)?;
    if let Some(parent) = whole.parent() {
        fs_err::create_dir_all(parent)?;
    }
    Ok(muster_stdx::write_atomic(&whole, text.as_bytes(), mode)?)
}

/// How the cluster file `from` names another file: by a relative path if that is in or below its folder.
pub fn reference(file: &Path, from: &Path) -> Result<PathBuf, Failure> {
    let (file, folder) = (std::path::absolute(file)?, std::path::absolute(folder(from))?);
    let below =
        file.strip_prefix(folder).ok().filter(|rest| rest.components().all(|part| part != Component::ParentDir));
    Ok(below.unwrap_or(&file).to_owned())
}

/// A text in YAML, with quotes only where they may be needed.
pub fn scalar(text: &str) -> String {
    let is_word = text.starts_with(|first: char| first.is_ascii_alphabetic())
        && text.chars().all(|letter| letter.is_ascii_alphanumeric() || "._-/".contains(letter))
        && !["null", "true", "false"].contains(&text.to_ascii_lowercase().as_str());
    if is_word { text.to_owned() } else { serde_json::Value::from(text).to_string() }
}
