//! Describes the controller that `muster state move` has installed on a host.

use std::collections::BTreeSet;

use muster_app::error::Failure;
use muster_store::Documents;
use serde::{Deserialize, Serialize};

use super::own_key;
use crate::context::Context;
use crate::state::backup_log::{BackupLog, new_key_command};
use crate::state::operators;
use crate::store::controller_dir::ControllerDir;

/// It is apart from the agent's program, which goes when the host leaves its cluster.
pub const PROGRAM: &str = "/usr/local/lib/muster-controller/muster";
/// The socket that all accounts of the host can open.
pub const ACCOUNTS_SOCKET: &str = "/run/muster-controller/accounts.sock";
/// The documents that are only true on this host, and so never move to another one.
pub(crate) const DOCUMENTS: &str = "controller/host";
const NAME: &str = "installation.json";

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct Installation {
    /// As `muster context add` takes it.
    pub server: String,
    /// A line of `authorized_keys`.
    pub public_key: String,
    /// The operators who have got a backup, or the key of the scheduled ones, since that key was set.
    pub backup_holders: BTreeSet<String>,
}

pub(super) fn documents(context: &Context) -> Documents {
    context.documents().at(DOCUMENTS)
}

impl Installation {
    /// A restored state has that of its former controller.
    pub fn read(context: &Context) -> Result<Option<Self>, Failure> {
        Ok(documents(context).json(NAME)?)
    }

    /// `None` unless this process uses the state of that controller, on its host.
    pub fn here(context: &Context) -> Result<Option<Self>, Failure> {
        if own_key::exists(&context.paths) { Self::read(context) } else { Ok(None) }
    }

    /// Can be repeated. The address of an existing one stays.
    pub(crate) fn create(server: &str, context: &Context) -> Result<Self, Failure> {
        let public_key = own_key::create(&context.paths)?;
        let installation = documents(context).update_json(NAME, |installation: &mut Self| {
            if installation.server.is_empty() {
                server.clone_into(&mut installation.server);
            }
            installation.public_key.clone_from(&public_key);
            installation.clone()
        })?;
        let copy = own_key::folder(&context.paths).join(own_key::SERVER);
        muster_stdx::write_atomic(&copy, installation.server.as_bytes(), 0o600)?;
        Ok(installation)
    }

    pub(crate) fn change_backup_key(operator: &str, context: &Context) -> Result<(), Failure> {
        let change = |installation: &mut Self| installation.backup_holders = [operator.to_owned()].into();
        Ok(documents(context).update_json(NAME, change)?)
    }

    /// Fails if new keys of a cluster would go into a backup that a former operator can open.
    pub fn require_private_backups(context: &Context) -> Result<(), Failure> {
        let Some((installation, log)) = Self::here(context)?.zip(BackupLog::read(&context.documents())?) else {
            return Ok(());
        };
        let present = ControllerDir::of(&context.paths).operators().all().map_err(operators::failed)?;
        let has_left = |name: &&String| !present.iter().any(|it| it.name == **name && !it.has_expired());
        let Some(former) = installation.backup_holders.iter().find(has_left) else { return Ok(()) };
        Err(Failure::usage(
            format!("nothing was changed: {former} has left, and could read the new keys in the next backup"),
            format!("first run `{}`", new_key_command(&installation.server, &log.target)),
        ))
    }

    pub(crate) fn add_backup_holder(operator: &str, context: &Context) -> Result<(), Failure> {
        let add = |installation: &mut Self| installation.backup_holders.insert(operator.to_owned());
        Ok(documents(context).update_json(NAME, add).map(drop)?)
    }
}
