//! Image builds with real tools: a base image by mmdebstrap, layers from the test's own repository, and all kinds of failures.

#![expect(clippy::unwrap_used, reason = "a test that cannot go on has failed")]

mod dnf;
mod failures;
mod imported;
mod installed;
mod interrupted;
mod layers;

use std::path::{Path, PathBuf};
use std::process::Command;

use muster_testkit::{Output, Repository, Running, Sandbox, program};
use serde_json::Value;
use tempfile::TempDir;

fn new_sandbox() -> Sandbox {
    Sandbox::new(program!()).with_images()
}

/// The base image that all tests share; built by the first of them.
fn base(sandbox: &Sandbox) -> String {
    let output = sandbox.muster(&["image", "build", "--json"]).success();
    output.json()["images"][0]["id"].as_str().unwrap().to_owned()
}

/// Runs `muster image build` with packages of a repository.
fn build(sandbox: &Sandbox, repository: &Repository, arguments: &[&str]) -> Command {
    let mut command = sandbox.command(&[&["image", "build"], arguments].concat());
    command.env("APT_CONFIG", repository.configuration());
    command
}

fn run(command: Command) -> Output {
    Running::start(command).wait()
}

/// An image folder that contains only the shared base image, as hard links.
struct Images {
    folder: TempDir,
}

impl Images {
    fn with_base(id: &str) -> Self {
        let images = Self::empty();
        let shared = muster_testkit::images().join("images");
        fs_err::create_dir_all(images.path().join("layers")).unwrap();
        fs_err::create_dir_all(images.path().join("current")).unwrap();
        let copy = |from: PathBuf, to: PathBuf| {
            let status = Command::new("cp").arg("-al").arg(from).arg(to).status().unwrap();
            assert!(status.success());
        };
        copy(shared.join("layers").join(id), images.path().join("layers").join(id));
        for entry in fs_err::read_dir(shared.join("current")).unwrap() {
            let entry = entry.unwrap();
            if fs_err::read_to_string(entry.path()).unwrap() == id {
                // A refresh replaces this file and never changes it in place, so a hard link is safe.
                copy(entry.path(), images.path().join("current").join(entry.file_name()));
            }
        }
        images
    }

    /// On the same disk as the shared images, so that hard links work.
    fn empty() -> Self {
        Self { folder: tempfile::Builder::new().prefix("own-").tempdir_in(muster_testkit::images()).unwrap() }
    }

    /// For tests that remove images, which is refused while another test builds one in the same folder.
    fn sandbox(&self) -> Sandbox {
        new_sandbox().with_variable("MUSTER_IMAGES", self.path().display().to_string())
    }

    fn path(&self) -> &Path {
        self.folder.path()
    }

    /// Leftovers of incomplete builds.
    fn half_made(&self) -> Vec<String> {
        let entries = fs_err::read_dir(self.path()).unwrap();
        let names = entries.map(|entry| entry.unwrap().file_name().to_string_lossy().into_owned());
        names.filter(|name| name.starts_with('.')).collect()
    }

    fn layers(&self) -> usize {
        fs_err::read_dir(self.path().join("layers")).map(Iterator::count).unwrap_or_default()
    }

    /// Processes that work on an image in this folder.
    fn workers(&self) -> Vec<String> {
        let mut found = Vec::new();
        for entry in fs_err::read_dir("/proc").unwrap().flatten() {
            // Processes may start and end while this list is read.
            let Ok(command) = fs_err::read_to_string(entry.path().join("cmdline")) else { continue };
            if command.contains(&self.path().display().to_string()) {
                found.push(command.replace('\0', " "));
            }
        }
        found
    }
}

fn listed(sandbox: &Sandbox, id: &str) -> Option<Value> {
    let document = sandbox.muster(&["image", "ls", "--json"]).success().json();
    document["images"].as_array().unwrap().iter().find(|image| image["id"] == id).cloned()
}
