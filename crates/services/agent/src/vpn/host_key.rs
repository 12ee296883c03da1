//! Reads the fingerprint of the node's SSH host key.

use std::path::Path;

use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, STANDARD_NO_PAD};
use sha2::{Digest as _, Sha256};

/// That of the key which `ssh` prefers, as `ssh-keygen -l` prints it.
pub(super) fn fingerprint(root: &Path) -> Option<String> {
    ["ed25519", "ecdsa", "rsa"].iter().find_map(|kind| {
        let line = fs_err::read_to_string(root.join(format!("etc/ssh/ssh_host_{kind}_key.pub"))).ok()?;
        let key = STANDARD.decode(line.split_whitespace().nth(1)?).ok()?;
        Some(format!("SHA256:{}", STANDARD_NO_PAD.encode(Sha256::digest(key))))
    })
}
