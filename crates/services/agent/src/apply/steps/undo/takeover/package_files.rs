//! Finds the files that installed packages own.

use std::cell::OnceCell;
use std::collections::BTreeSet;
use std::io;
use std::path::Path;

use crate::apply::steps::Machine;
use crate::apply::steps::kinds::software::packages::database::{query_rpm, uses_rpm};

const DPKG_LISTS: &str = "/var/lib/dpkg/info";
/// Has a package and a path in each line, for the files that the scripts of Debian's packages install.
const UCF_REGISTRY: &str = "/var/lib/ucf/registry";

/// The files at or below one path. They are looked up once, at the first question.
pub(in crate::apply) struct PackageFiles<'a> {
    pub(super) machine: &'a Machine,
    top: String,
    /// `None` if the database cannot be read.
    paths: OnceCell<Option<BTreeSet<String>>>,
}

impl<'a> PackageFiles<'a> {
    pub(in crate::apply) fn new(machine: &'a Machine, top: &Path) -> Self {
        Self { machine, top: without_usr(&machine.path_on_node(top)).to_owned(), paths: OnceCell::new() }
    }

    /// `None` if that is unknown.
    pub(in crate::apply) fn contain(&self, path: &Path) -> Option<bool> {
        let paths = self.paths.get_or_init(|| self.read()).as_ref()?;
        Some(paths.contains(without_usr(&self.machine.path_on_node(path))))
    }

    fn read(&self) -> Option<BTreeSet<String>> {
        let mut paths = BTreeSet::new();
        let mut add = |listed: &str| {
            let all = listed.lines().filter_map(|line| Some(without_usr(&line[line.find('/')?..])));
            paths.extend(all.filter(|path| path.starts_with(&self.top)).map(str::to_owned));
        };
        if uses_rpm(self.machine) {
            add(&query_rpm(self.machine, &["--all", "--list"])?);
            return Some(paths);
        }

        let entries = match fs_err::read_dir(self.machine.inside(DPKG_LISTS)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound && self.machine.find("apk").is_none() => {
                return Some(paths);
            }
            entries => entries.ok()?,
        };
        for entry in entries {
            let list = entry.ok()?.path();
            if list.extension().is_some_and(|extension| extension == "list") {
                add(&String::from_utf8_lossy(&fs_err::read(list).ok()?));
            }
        }
        match fs_err::read(self.machine.inside(UCF_REGISTRY)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            registry => add(&String::from_utf8_lossy(&registry.ok()?)),
        }
        Some(paths)
    }
}

/// Packages list `/lib/x` or `/usr/lib/x` for the same file.
fn without_usr(path: &str) -> &str {
    path.strip_prefix("/usr").filter(|rest| rest.is_empty() || rest.starts_with('/')).unwrap_or(path)
}
