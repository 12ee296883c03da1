//! Removes the symbols from the program, for tests that send it to other machines.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::OnceLock;

/// Returns a smaller copy of `built`, which is kept below `temporary`.
pub fn stripped(built: impl AsRef<Path>, temporary: impl AsRef<Path>) -> PathBuf {
    static SMALL: OnceLock<PathBuf> = OnceLock::new();
    let small = SMALL.get_or_init(|| {
        let built = built.as_ref();
        let folder = temporary.as_ref().join("stripped");
        let small = folder.join("muster");
        let age = |path: &Path| fs_err::metadata(path).and_then(|found| found.modified()).ok();
        if age(&small) < age(built) {
            fs_err::create_dir_all(&folder).expect("the folder can be written");
            let fresh = tempfile::NamedTempFile::new_in(&folder).expect("the folder can be written").into_temp_path();
            let stripped = Command::new("strip").arg("-o").arg(&fresh).arg(built).status();
            if !stripped.is_ok_and(|status| status.success()) {
                fs_err::copy(built, &fresh).expect("the folder can be written");
            }
            fresh.persist(&small).expect("the folder can be written");
        }
        small
    });
    small.clone()
}
