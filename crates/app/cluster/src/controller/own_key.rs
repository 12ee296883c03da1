//! Keeps the SSH key with which an installed controller logs in to hosts.
//!
//! The private key is a file on the controller's host, and in no backup. A state that moves gets a new one.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::process::{Command, Stdio};

use muster_app::env::{CALLER, UPLOAD_ROOT};
use muster_app::error::Failure;
use muster_app::paths::Paths;
use muster_ssh::ControllerLogin;

use super::installation::Installation;
use crate::context::Context;
use crate::file::secrets;

/// The file with the public keys of the person who sends a command, among the files that a client uploads.
pub const SENT_KEYS: &str = ".muster/keys.pub";
/// The same for the name of the sender's `muster_ssh::witness`.
pub const SENT_WITNESS: &str = ".muster/witness";
pub(super) const KEY: &str = "key";
pub(super) const CONFIG: &str = "config";
/// A copy of the controller's address, for code that has no store.
pub(super) const SERVER: &str = "server";
/// The hosts that only serve backups or jumps, each with the operators who have given the controller access there.
pub(super) const RESERVED: &str = "reserved.json";
/// It has a file for each host that has refused the key.
pub(super) const REFUSALS: &str = "refusals";

/// It has the key, and the settings of `ssh`.
pub(super) fn folder(paths: &Paths) -> PathBuf {
    paths.state.join("controller/ssh")
}

/// Whether this is the state folder of an installed controller. A restored backup of it is not.
pub fn exists(paths: &Paths) -> bool {
    folder(paths).join(KEY).exists()
}

pub fn login(paths: &Paths) -> Option<ControllerLogin> {
    let folder = exists(paths).then(|| folder(paths))?;
    let caller = std::env::var(CALLER).ok();
    let of_caller = caller.as_ref().map(|caller| folder.join(format!("{CONFIG}-{caller}")));
    let root = std::env::var_os(UPLOAD_ROOT).map(PathBuf::from);
    let sent = |name: &str| fs_err::read_to_string(root.as_ref()?.join(name)).ok();

    let reserved = fs_err::read(folder.join(RESERVED)).unwrap_or_default();
    let mut reserved: BTreeMap<String, BTreeSet<String>> = serde_json::from_slice(&reserved).unwrap_or_default();
    reserved.retain(|_, operators| caller.as_ref().is_some_and(|caller| !operators.contains(caller)));
    Some(ControllerLogin {
        config: of_caller.filter(|file| file.exists()).unwrap_or_else(|| folder.join(CONFIG)),
        config_for_password: sent(secrets::SENT).is_none().then(|| folder.join(CONFIG)),
        refusals: folder.join(REFUSALS),
        is_unattended: caller.is_none(),
        server: fs_err::read_to_string(folder.join(SERVER)).unwrap_or_default(),
        personal_keys: sent(SENT_KEYS).unwrap_or_default().lines().map(str::to_owned).collect(),
        witness: sent(SENT_WITNESS),
        reserved_hosts: reserved.into_keys().collect(),
    })
}

/// The public key as a line of `authorized_keys`. In a restored state, it is that of the former controller.
pub fn public_line(context: &Context) -> Result<Option<String>, Failure> {
    Ok(Installation::read(context)?.map(|installation| installation.public_key))
}

/// Creates the key unless it exists, and returns its public line.
pub(super) fn create(paths: &Paths) -> Result<String, Failure> {
    let folder = folder(paths);
    muster_stdx::create_private_dir(&folder)?;
    let (key, public) = (folder.join(KEY), folder.join(KEY).with_extension("pub"));
    if !key.exists() {
        let work = tempfile::tempdir_in(&folder)?;
        let new = work.path().join(KEY);
        let comment = format!("muster-controller@{}", nix::unistd::gethostname().unwrap_or_default().display());
        let mut keygen = Command::new("ssh-keygen");
        keygen.args(["-q", "-t", "ed25519", "-N", "", "-C", &comment, "-f"]).arg(&new).stdin(Stdio::null());
        let output = keygen.output()?;
        if !output.status.success() {
            return Err(anyhow::anyhow!("ssh-keygen has failed: {}", String::from_utf8_lossy(&output.stderr)).into());
        }
        // The private key comes last, since it marks the folder as that of a controller.
        muster_stdx::write_atomic(&public, &fs_err::read(new.with_extension("pub"))?, 0o600)?;
        muster_stdx::write_atomic(&key, &fs_err::read(&new)?, 0o600)?;
    }
    Ok(fs_err::read_to_string(public)?.trim().to_owned())
}
