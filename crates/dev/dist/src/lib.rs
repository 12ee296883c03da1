//! Builds the release files: a tarball, packages and wheels of the program, with checksums and a bill of materials.

mod bom;
mod package;
mod signature;
mod tree;
mod wheel;

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context as _, Result, ensure};

use crate::package::Package;
pub use crate::signature::{check_key, sign};

const CHECKSUMS: &str = "SHA256SUMS";

/// A processor architecture with its names.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Architecture {
    /// As for `uname -m`, Rust and rpm.
    pub kernel: &'static str,
    pub debian: &'static str,
}

impl Architecture {
    const ALL: [Self; 2] = [Self { kernel: "x86_64", debian: "amd64" }, Self { kernel: "aarch64", debian: "arm64" }];

    pub fn own() -> Result<Self> {
        Self::named(std::env::consts::ARCH)
    }

    /// By one of its names, or its target of Rust.
    pub fn named(name: &str) -> Result<Self> {
        let found = Self::ALL.into_iter().find(|it| [it.kernel, it.debian, &it.target()].contains(&name));
        found.with_context(|| format!("no package is made for {name}\nhint: use x86_64 or aarch64"))
    }

    pub fn target(self) -> String {
        format!("{}-unknown-linux-gnu", self.kernel)
    }
}

pub struct Release<'a> {
    /// The release build.
    pub program: &'a Path,
    pub architecture: Architecture,
    /// A build of the same commit that runs on this machine, and writes the manual.
    pub own_program: &'a Path,
    /// The workspace, for licences and documents.
    pub root: &'a Path,
    pub version: &'a str,
    /// The timestamp of all files, in seconds since 1970, so that builds are reproducible.
    pub time: u64,
    /// The compression of packages: `xz` for releases, `none` if it is used immediately.
    pub compressor: &'static str,
}

impl Release<'_> {
    /// Writes all files into a folder and returns their paths.
    pub fn write(&self, folder: &Path) -> Result<Vec<PathBuf>> {
        fs_err::create_dir_all(folder)?;
        let work = folder.join(".work");
        remove(&work)?;
        let written = self.write_from(&work, folder);
        remove(&work)?;
        written
    }

    fn write_from(&self, work: &Path, folder: &Path) -> Result<Vec<PathBuf>> {
        let staged = work.join(format!("muster-{}", self.version));
        tree::stage(self, &staged)?;
        let mut files = vec![self.tarball(work, folder)?];
        let for_nodes = work.join("nodes");
        tree::stage_for_nodes(self, &for_nodes)?;
        for package in [self.package(&staged), self.package_for_nodes(&for_nodes)] {
            files.extend([package.deb(folder)?, package.rpm(work, folder)?]);
        }
        files.extend(self.write_wheels(folder)?);
        let bom = folder.join(format!("muster-{}.spdx.json", self.version));
        fs_err::write(&bom, bom::of(self)?)?;
        files.push(bom);
        let sums = folder.join(CHECKSUMS);
        signature::remove(folder)?;
        fs_err::write(&sums, checksums(folder, self.version)?)?;
        files.push(sums);
        Ok(files)
    }

    fn tarball(&self, work: &Path, folder: &Path) -> Result<PathBuf> {
        let path = folder.join(format!("muster-{}-{}-linux.tar.gz", self.version, self.architecture.kernel));
        let mut tar = Command::new("tar");
        tar.args(["--create", "--gzip", "--sort=name", "--owner=0", "--group=0", "--numeric-owner"]);
        tar.arg(format!("--mtime=@{}", self.time)).arg("--directory").arg(work);
        run(tar.arg("--file").arg(&path).arg(format!("muster-{}", self.version)))?;
        Ok(path)
    }

    /// Builds the Python package: for any system, and for Linux with the program.
    pub fn write_wheels(&self, folder: &Path) -> Result<[PathBuf; 2]> {
        Ok([wheel::write(self, None, folder)?, wheel::write(self, Some(self.program), folder)?])
    }

    /// Builds only the Debian package.
    pub fn write_deb(&self, folder: &Path) -> Result<PathBuf> {
        let work = folder.join(".work");
        tree::stage(self, &work)?;
        let written = self.package(&work).deb(folder);
        remove(&work)?;
        written
    }

    fn package<'a>(&'a self, staged: &'a Path) -> Package<'a> {
        Package {
            release: self,
            name: "muster".to_owned(),
            architecture: Some(self.architecture),
            summary: "clusters from a short file",
            description: "Turns a short file into running, joined, verified nodes, and keeps them useful.",
            staged,
        }
    }

    /// Installed beside the program of another architecture, it lets that manage nodes of this one.
    fn package_for_nodes<'a>(&'a self, staged: &'a Path) -> Package<'a> {
        Package {
            release: self,
            name: format!("muster-nodes-{}", self.architecture.debian),
            architecture: None,
            summary: "agent of Muster for nodes of another architecture",
            description: "The same version of Muster sends this program to nodes of its architecture.",
            staged,
        }
    }
}

/// Reserves a folder for the files of one commit, since they share their list of checksums and its signature.
pub fn reserve(folder: &Path, commit: &str) -> Result<()> {
    fs_err::create_dir_all(folder)?;
    let mark = folder.join(".commit");
    let is_empty = fs_err::read_dir(folder)?.all(|entry| entry.is_ok_and(|entry| entry.path() == mark));
    ensure!(
        is_empty || fs_err::read_to_string(&mark).is_ok_and(|found| found == commit),
        "{} has files that are not from commit {commit}\nhint: remove it, or choose another folder with --out",
        folder.display()
    );
    Ok(fs_err::write(mark, commit)?)
}

/// Of this version's files for all architectures, in the format of `sha256sum --check`.
fn checksums(folder: &Path, version: &str) -> Result<String> {
    let names = tree::files(folder)?.into_iter().map(|(path, _)| path);
    let names = names.filter(|name| name.components().count() == 1 && name.to_string_lossy().contains(version));
    run(Command::new("sha256sum").args(names).current_dir(folder))
}

/// Runs a command and returns its output.
fn run(command: &mut Command) -> Result<String> {
    let output = command.output().with_context(|| format!("cannot start {}", command.get_program().display()))?;
    ensure!(output.status.success(), "{command:?}: {}", String::from_utf8_lossy(&output.stderr).trim());
    Ok(String::from_utf8(output.stdout)?)
}

fn remove(folder: &Path) -> Result<()> {
    if folder.exists() {
        fs_err::remove_dir_all(folder)?;
    }
    Ok(())
}
