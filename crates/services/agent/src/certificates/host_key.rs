//! Finds the key of sshd that gets a certificate.
//!
//! It has to be the key that the machine already has: `ssh` prefers any certificate, and if it does not trust the CA, it compares
//! the certified key with the one that it knows.

use std::io::{self, Write as _};
use std::path::Path;

use fs_err::os::unix::fs::OpenOptionsExt as _;
use muster_pki::{SecretForm, SecretShape, ssh_public_key};

use crate::apply::make_folder;

const FOLDER: &str = "etc/ssh";
const NAME: &str = "ssh_host_ed25519_key";

/// The public key, if the machine has one.
pub(super) fn read(root: &Path) -> Option<String> {
    ssh_public_key(&fs_err::read_to_string(root.join(FOLDER).join(NAME)).ok()?)
}

/// Creates the key if sshd is not installed yet. Its package keeps it, and it is the machine's from then on.
pub(super) fn read_or_create(root: &Path) -> io::Result<String> {
    let path = root.join(FOLDER).join(NAME);
    if path.symlink_metadata().is_err_and(|error| error.kind() == io::ErrorKind::NotFound) {
        make_folder(&root.join(FOLDER))?;
        let key = SecretShape { bytes: 32, form: SecretForm::SshKey }.generate().map_err(io::Error::other)?;
        let new = path.with_extension("muster");
        let mut file = fs_err::OpenOptions::new().write(true).create(true).truncate(true).mode(0o600).open(&new)?;
        file.write_all(format!("{}\n", key.expose()).as_bytes()).and_then(|()| file.sync_all())?;
        // Fails if the machine has made one meanwhile.
        if fs_err::hard_link(&new, &path).is_ok() {
            let public = ssh_public_key(key.expose()).unwrap_or_default();
            muster_stdx::write_atomic(&path.with_extension("pub"), format!("{public}\n").as_bytes(), 0o644)?;
        }
        fs_err::remove_file(new)?;
    }
    read(root).ok_or_else(|| io::Error::other(format!("{} is not a readable key of OpenSSH", path.display())))
}
