//! Strips and compresses the program once for all tests that send it to other machines.

use std::path::{Path, PathBuf};
use std::process::Command;

use crate::{PATIENCE, Running};

const PACK: &str = include_str!("stripped.sh");

/// Returns a smaller copy of `built`, which is kept below `temporary`.
pub fn stripped(built: impl AsRef<Path>, temporary: impl AsRef<Path>) -> PathBuf {
    let folder = temporary.as_ref().join("packed");
    fs_err::create_dir_all(&folder).expect("the folder can be written");
    let mut pack = Command::new("flock");
    pack.args([".", "sh", "-c", PACK, "sh"]).arg(built.as_ref()).current_dir(&folder);
    Running::start(pack).wait_within(PATIENCE).success();
    folder.join("muster")
}

/// For a program from `stripped`: a `PATH` whose `gzip` has compressed it already.
pub(crate) fn search_path(program: &Path) -> Option<String> {
    let folder = program.with_file_name("cached-gzip");
    folder.exists().then(|| format!("{}:{}", folder.display(), std::env::var("PATH").unwrap_or_default()))
}
