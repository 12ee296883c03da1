//! Signs the list of checksums, which covers all other files of a release.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context as _, Result};

use crate::{CHECKSUMS, run};

const SIGNATURE: &str = "SHA256SUMS.asc";

pub fn check_key(key: &str) -> Result<()> {
    let listed = run(Command::new("gpg").args(["--list-secret-keys", "--", key]));
    listed.map(drop).with_context(|| format!("there is no key `{key}`; `gpg --list-secret-keys` lists yours"))
}

/// Returns the path of the signature. `key` names a key of gpg.
pub fn sign(folder: &Path, key: &str) -> Result<PathBuf> {
    let mut gpg = Command::new("gpg");
    gpg.args(["--yes", "--armor", "--local-user", key, "--output", SIGNATURE, "--detach-sign", CHECKSUMS]);
    run(gpg.current_dir(folder)).context("cannot sign the release")?;
    Ok(folder.join(SIGNATURE))
}

/// That of an earlier build would not match new checksums.
pub(crate) fn remove(folder: &Path) -> Result<()> {
    if folder.join(SIGNATURE).exists() {
        fs_err::remove_file(folder.join(SIGNATURE))?;
    }
    Ok(())
}
