//! Reads the fingerprint of the node's SSH host key.

use std::path::Path;

/// That of the key which `ssh` prefers, as `ssh-keygen -l` prints it.
pub(super) fn fingerprint(root: &Path) -> Option<String> {
    ["ed25519", "ecdsa", "rsa"].iter().find_map(|kind| {
        let line = fs_err::read_to_string(root.join(format!("etc/ssh/ssh_host_{kind}_key.pub"))).ok()?;
        muster_pki::named::ssh_fingerprint(line.split_whitespace().nth(1)?)
    })
}
