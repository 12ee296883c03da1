//! Reads the files of the last release from git.

use std::path::Path;
use std::process::Command;

use muster_testkit::Running;

/// The commit of the last release. `CONTRIBUTING.md` says how to move on to the next one.
pub(crate) const COMMIT: &str = "0feac4ab";

/// The text of a file.
pub(crate) fn read(path: &str) -> String {
    git(&["show", &format!("{COMMIT}:{path}")])
}

/// The paths of all files below a folder whose names have this ending. There is at least one.
pub(crate) fn list(folder: &str, ending: &str) -> Vec<String> {
    let listed = git(&["ls-tree", "-r", "--name-only", COMMIT, folder]);
    let paths: Vec<String> = listed.lines().filter(|path| path.ends_with(ending)).map(str::to_owned).collect();
    assert!(!paths.is_empty(), "{COMMIT} has no *{ending} in {folder}");
    paths
}

/// Writes the content of a folder to `target`.
pub(crate) fn export(folder: &str, target: &Path) {
    let archive = tempfile::NamedTempFile::new().unwrap();
    let output = format!("--output={}", archive.path().display());
    git(&["-c", "tar.umask=022", "archive", "--format=tar", &output, &format!("{COMMIT}:{folder}")]);
    tar::Archive::new(archive).unpack(target).unwrap();
}

/// Whether this run records the answers of the release, before it compares with them.
pub(crate) fn is_recording() -> bool {
    std::env::var_os("MUSTER_TEST_RECORD_RELEASE").is_some()
}

fn git(arguments: &[&str]) -> String {
    let mut git = Command::new("git");
    git.current_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/../..")).args(arguments);
    let output = Running::start(git).wait();
    assert!(output.code == 0, "{output}\nhint: a shallow clone lacks {COMMIT}; run `git fetch --unshallow`");
    output.stdout
}
