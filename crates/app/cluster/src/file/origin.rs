//! Finds out from which checkout and commit a cluster file is applied.

use std::path::Path;
use std::process::{Command, Stdio};

use muster_app::paths::plain;

use crate::context::Context;
use crate::file::read;
use crate::state::author::host;
use crate::store::controller_dir::ControllerDir;

/// The file with the client's commit, among the files that a client uploads.
pub const SENT_COMMIT: &str = ".muster/commit";

/// Identifies the place of a cluster file: a path alone can exist on several machines.
pub(crate) fn checkout(file: &Path, context: &Context) -> String {
    let path = plain(&std::path::absolute(file).unwrap_or_else(|_| file.to_owned()));
    match ControllerDir::of(&context.paths).sent(&path) {
        Some(sent) => format!("operator {sent}"),
        None => format!("host {}:{}", host(), path.display()),
    }
}

/// The commit that is checked out where the file is. Git never runs in a folder that a client has uploaded.
pub fn commit(file: &Path, context: &Context) -> Option<String> {
    let text = match &context.reach {
        _ if file.as_os_str() == "-" => return None,
        Some(reach) => fs_err::read(reach.root.join(SENT_COMMIT)).ok()?,
        None => {
            let folder = fs_err::canonicalize(read::folder(file)).ok()?;
            folder.ancestors().find(|above| above.join(".git").exists())?;
            let mut git = Command::new("git");
            git.args(["rev-parse", "--verify", "HEAD"]).current_dir(&folder).stdin(Stdio::null());
            git.output().ok()?.stdout
        }
    };
    let commit = std::str::from_utf8(&text).ok()?.trim();
    let is_hash = matches!(commit.len(), 40 | 64) && commit.bytes().all(|byte| byte.is_ascii_hexdigit());
    is_hash.then(|| commit.to_owned())
}

/// Whether the checkout is on another commit than `applied`, and not known to descend from it.
pub(crate) fn lacks_commit(file: &Path, applied: Option<&str>, context: &Context) -> bool {
    let Some(applied) = applied else { return false };
    if commit(file, context).is_none_or(|own| own == applied) {
        return false;
    }
    if context.reach.is_some() {
        return true;
    }
    let mut git = Command::new("git");
    git.args(["merge-base", "--is-ancestor", applied, "HEAD"]).current_dir(read::folder(file)).stdin(Stdio::null());
    !git.output().is_ok_and(|output| output.status.success())
}
