//! Reads the lists of dpkg and rpm: the installed packages, their holds, and the files that they have installed.

use std::collections::{BTreeMap, BTreeSet};

use md5::{Digest as _, Md5};

use crate::paths::PLACES;
use crate::snapshot::{Aspect, Entry, Kind, Snapshot, digest};

/// Of dnf's plug-in `versionlock`, with lines such as `nginx-1:1.20.1-14.el9.*`.
pub const VERSION_LOCKS: &str = "/etc/dnf/plugins/versionlock.list";
/// The format in which rpm has to list packages.
pub const RPM_PACKAGES: &str = "%{NAME} %{EVR}\\n";
/// The same for their files.
pub const RPM_FILES: &str = "[%{=NAME} %{FILEDIGESTS} %{FILENAMES}\\n]";

const MD5_DIGITS: usize = 32;

/// The paths of packages in the places that are read.
#[derive(Debug, Default)]
pub struct PackagedFiles(BTreeMap<String, PackagedFile>);

#[derive(Debug)]
struct PackagedFile {
    package: String,
    /// MD5 or SHA-256; empty for links and folders.
    checksum: String,
}

/// A paragraph of dpkg's status file.
#[derive(Default)]
struct DpkgEntry<'a> {
    name: &'a str,
    architecture: &'a str,
    version: &'a str,
    /// Such as `hold ok installed`.
    status: &'a str,
    /// Lines such as `/etc/crontab 5ec1e1ba8fe1d4ec9a3f4a2b7d3f0c11`.
    conffiles: Vec<&'a str>,
}

pub fn add_dpkg_status(snapshot: &mut Snapshot, status: &str) {
    let entries = dpkg_entries(status);
    let native = entries.iter().find(|entry| entry.name == "dpkg").map(|entry| entry.architecture);
    for entry in &entries {
        let is_foreign = native.is_some_and(|native| ![native, "all"].contains(&entry.architecture));
        let name = if is_foreign { format!("{}:{}", entry.name, entry.architecture) } else { entry.name.to_owned() };
        if entry.status.starts_with("hold ") {
            snapshot.entries.insert(Kind::Hold, &name, Entry::default());
        }

        let version = match entry.status.rsplit(' ').next().unwrap_or_default() {
            "not-installed" | "config-files" => continue,
            "installed" => entry.version.to_owned(),
            unfinished => format!("{} ({unfinished})", entry.version),
        };
        snapshot.entries.insert(Kind::Package, name, Entry::default().with(Aspect::Version, version));
    }
}

/// `listed` has the format [`RPM_PACKAGES`], and `locks` is the content of [`VERSION_LOCKS`].
pub fn add_rpm_packages(snapshot: &mut Snapshot, listed: &str, locks: &str) {
    // Kernels and signing keys are installed in several versions.
    let mut versions: BTreeMap<&str, BTreeSet<&str>> = BTreeMap::new();
    for (name, version) in listed.lines().filter_map(|line| line.split_once(' ')) {
        versions.entry(name).or_default().insert(version);
    }
    for (name, versions) in versions {
        let entry = Entry::default().with(Aspect::Version, Vec::from_iter(versions).join(" "));
        snapshot.entries.insert(Kind::Package, name, entry);
    }

    for line in locks.lines().map(str::trim).filter(|line| !line.is_empty() && !line.starts_with('#')) {
        let name = line.rsplitn(3, '-').nth(2).unwrap_or(line);
        snapshot.entries.insert(Kind::Hold, name, Entry::default().with(Aspect::Version, line));
    }
}

impl PackagedFiles {
    /// Adds a package's file `.list`. Its checksums have to be added afterwards.
    pub fn add_dpkg_list(&mut self, package: &str, list: &str) {
        list.lines().for_each(|path| self.add(package, path, ""));
    }

    /// Adds a package's file `.md5sums`.
    pub fn add_dpkg_checksums(&mut self, package: &str, checksums: &str) {
        for (checksum, path) in checksums.lines().filter_map(|line| line.split_once("  ")) {
            self.add(package, path, checksum);
        }
    }

    pub fn add_dpkg_conffiles(&mut self, status: &str) {
        for entry in dpkg_entries(status) {
            for line in entry.conffiles {
                if let Some((path, checksum)) = line.trim_end_matches(" obsolete").rsplit_once(' ') {
                    self.add(entry.name, path, checksum);
                }
            }
        }
    }

    /// `listed` has the format [`RPM_FILES`].
    pub fn add_rpm_files(&mut self, listed: &str) {
        for line in listed.lines() {
            let mut fields = line.splitn(3, ' ');
            if let (Some(package), Some(checksum), Some(path)) = (fields.next(), fields.next(), fields.next()) {
                self.add(package, path, checksum);
            }
        }
    }

    /// The package of a link or folder.
    pub(crate) fn owner_of(&self, path: &str) -> Option<String> {
        self.0.get(path).filter(|file| file.checksum.is_empty()).map(|file| file.package.clone())
    }

    /// The package of a file, if the file still has its content.
    pub(crate) fn installer_of(&self, path: &str, content: &[u8]) -> Option<String> {
        let file = self.0.get(path)?;
        let found = if file.checksum.len() == MD5_DIGITS { hex::encode(Md5::digest(content)) } else { digest(content) };
        file.checksum.starts_with(&found).then(|| file.package.clone())
    }

    fn add(&mut self, package: &str, path: &str, checksum: &str) {
        let relative = path.trim_start_matches('/');
        // `/lib` is a link to `/usr/lib`, and packages use both.
        let prefix = if relative.starts_with("lib/systemd/system") { "/usr/" } else { "/" };
        if prefix != "/" || PLACES.iter().any(|place| relative.starts_with(&place[1..])) {
            let file = PackagedFile { package: package.to_owned(), checksum: checksum.to_owned() };
            self.0.insert(format!("{prefix}{relative}"), file);
        }
    }
}

fn dpkg_entries(status: &str) -> Vec<DpkgEntry<'_>> {
    status.split("\n\n").map(DpkgEntry::parse).filter(|entry| !entry.name.is_empty()).collect()
}

impl<'a> DpkgEntry<'a> {
    fn parse(paragraph: &'a str) -> Self {
        let mut entry = Self::default();
        let mut field = "";
        for line in paragraph.lines() {
            if let Some(continued) = line.strip_prefix(' ') {
                entry.conffiles.extend((field == "Conffiles").then_some(continued));
                continue;
            }
            let Some((key, value)) = line.split_once(':') else { continue };
            field = key;
            match key {
                "Package" => entry.name = value.trim(),
                "Architecture" => entry.architecture = value.trim(),
                "Version" => entry.version = value.trim(),
                "Status" => entry.status = value.trim(),
                _ => {}
            }
        }
        entry
    }
}
