//! Recognises the configuration files of packages.

use std::path::{Path, PathBuf};

use md5::{Digest as _, Md5};

use super::database::{STATUS, query_rpm, uses_rpm};
use crate::apply::steps::undo::digest;
use crate::apply::steps::{Machine, files};

/// dpkg and rpm leave a changed file in place, and put the package's version beside it.
const SUFFIXES: [&str; 2] = [".dpkg-dist", ".rpmnew"];

/// Whether a package ships this content for this configuration file.
pub(in crate::apply) fn is_shipped(machine: &Machine, path: &Path, content: &[u8]) -> bool {
    let path = machine.path_on_node(path);
    if !path.starts_with("/etc/") || path.starts_with("/etc/muster/") {
        return false;
    }
    if uses_rpm(machine) {
        let listed = query_rpm(machine, &["--file", "--queryformat=[%{FILENAMES} %{FILEDIGESTS}\n]", "--", &path]);
        return listed.is_some_and(|listed| listed.contains(&format!("{path} {}\n", digest(content))));
    }
    let line = format!("\n {path} {}\n", hex::encode(Md5::digest(content)));
    fs_err::read(machine.inside(STATUS)).is_ok_and(|status| String::from_utf8_lossy(&status).contains(&line))
}

/// The package's current version of a configuration file, if that lies beside it.
pub(in crate::apply) fn shipped_beside(machine: &Machine, path: &Path) -> Option<PathBuf> {
    let mut beside = SUFFIXES.into_iter().map(|suffix| PathBuf::from(format!("{}{suffix}", path.display())));
    beside.find(|other| matches!(files::read(other), Ok(Some(content)) if is_shipped(machine, path, &content)))
}
