//! Carries out the steps of `muster state move` on the controller's host, as root. Each can be repeated.

use std::path::PathBuf;

use muster_api::Role;
use muster_app::error::Failure;
use muster_server::{OperatorError, OperatorTerms};
use muster_types::ClusterName;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::{FormerKey, Selection};
use crate::context::Context;
use crate::controller::installation::Installation;
use crate::controller::logins::{self, HostView, Introduction};
use crate::handover;
use crate::state::{home, key_holders, operators, relocation};
use crate::store::backup_file;
use crate::store::controller_dir::ControllerDir;

/// The file in the state folder that carries a state in either direction.
pub const CARGO: &str = "moving.muster-backup";

/// Each names the type of its result.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Order {
    /// Creates the SSH key. Nothing.
    Prepare { server: String },
    /// `Checked`.
    CheckLogins(Vec<HostView>),
    /// The problem of each host.
    AddLogins(Vec<Introduction>),
    /// Reads `CARGO`, and deletes it. `Unreached`.
    Import(Selection),
    /// Nothing.
    Discard(Vec<ClusterName>),
    /// Nothing.
    Settle(Vec<ClusterName>),
    /// Gives the caller the role `admin`. Nothing.
    Admit { account: String },
    /// `Unreached`.
    Reach(Vec<ClusterName>),
    /// The problems, by node.
    Announce { cluster: ClusterName, former: Option<FormerKey> },
    /// Records that the caller gets a backup. Nothing.
    LendBackup,
    /// Records that only the caller has the key of the scheduled backups. Nothing.
    ChangeBackupKey,
    /// Those of the clusters that exist here, and whose nodes have a newer owner.
    FindOutdated(Vec<ClusterName>),
    /// Nothing.
    DropOutdated(Vec<ClusterName>),
    /// The host that stores the scheduled backups, if SSH reaches it. Nothing.
    SetBackupTarget(Option<String>),
    /// Fails while a command changes a cluster. Nothing.
    RequireIdle,
    /// `Contents`.
    Describe,
    /// Nothing.
    Freeze(Vec<ClusterName>),
    /// Writes `CARGO`. Nothing.
    Export(Selection),
    /// Withdraws the SSH key, and deletes the state. The folder with the output of tasks, if there is any.
    Leave(Vec<ClusterName>),
}

/// What a controller has.
#[derive(Debug, Serialize, Deserialize)]
pub struct Contents {
    pub clusters: Vec<ClusterName>,
    /// Those whose machines depend on its host.
    pub tied: Vec<ClusterName>,
    pub operators: Vec<String>,
    pub has_tasks: bool,
}

/// An error as it travels back.
#[derive(Debug, Serialize, Deserialize)]
pub struct Refusal {
    pub message: String,
    pub hint: String,
    pub status: u8,
}

impl From<Failure> for Refusal {
    fn from(failure: Failure) -> Self {
        Self { message: failure.message(), hint: failure.hint().to_owned(), status: failure.status().0 }
    }
}

impl Order {
    pub async fn carry_out(self, context: &Context) -> Result<Value, Failure> {
        let operator = context.caller.as_deref().unwrap_or_default();
        let cargo: PathBuf = context.paths.state.join(CARGO);
        match self {
            Self::Prepare { server } => {
                Installation::create(&server, context)?;
                logins::add(&[], operator, context).await?;
            }
            Self::CheckLogins(views) => return Ok(json!(logins::check(&views, operator, context).await?)),
            Self::AddLogins(all) => return Ok(json!(logins::add(&all, operator, context).await?)),
            Self::Import(selection) => {
                let imported = Box::pin(handover::import(&cargo, &selection, context)).await;
                fs_err::remove_file(&cargo)?;
                imported?;
                return Ok(json!(Box::pin(handover::reach(&selection.clusters, context)).await?));
            }
            Self::Discard(clusters) => {
                handover::discard(&clusters, context).await?;
                Box::pin(logins::withdraw_unused(context)).await?;
            }
            Self::Settle(clusters) => handover::settle(&clusters, &context.paths)?,
            Self::Admit { account } => admit(operator, &account, context)?,
            Self::Reach(clusters) => return Ok(json!(Box::pin(handover::reach(&clusters, context)).await?)),
            Self::Announce { cluster, former } => {
                let server = Installation::here(context)?.map(|installation| installation.server);
                let announcing = handover::announce(&cluster, server.as_deref(), former.as_ref(), context);
                return Ok(json!(Box::pin(announcing).await?));
            }
            Self::LendBackup => {
                Installation::add_backup_holder(operator, context)?;
                Box::pin(key_holders::note_backup(operator, context)).await?;
            }
            Self::ChangeBackupKey => Installation::change_backup_key(operator, context)?,
            Self::FindOutdated(mut clusters) => {
                let existing = describe(context).await?.clusters;
                clusters.retain(|name| existing.contains(name));
                return Ok(json!(Box::pin(handover::outdated(&clusters, context)).await?));
            }
            Self::DropOutdated(clusters) => Box::pin(handover::drop_outdated(&clusters, context)).await?,
            Self::SetBackupTarget(place) => Box::pin(logins::set_backup_target(place.as_deref(), context)).await?,
            Self::RequireIdle => relocation::require_idle(&context.paths)?,
            Self::Describe => return Ok(json!(describe(context).await?)),
            Self::Freeze(clusters) => handover::freeze(&clusters, context).await?,
            Self::Export(selection) => handover::export(&cargo, &selection, context)?,
            Self::Leave(clusters) => {
                Box::pin(logins::withdraw_all(context)).await?;
                handover::release(&clusters, context).await?;
                return Ok(json!(relocation::delete_databases(&context.paths)?));
            }
        }
        Ok(Value::Null)
    }
}

/// An operator of this name and account keeps its role.
fn admit(name: &str, account: &str, context: &Context) -> Result<(), Failure> {
    let list = ControllerDir::of(&context.paths).operators();
    let all = list.all().map_err(operators::failed)?;
    if all.iter().any(|operator| operator.name == name && operator.account() == Some(account)) {
        return Ok(());
    }
    match list.add_account(name, Role::Admin, OperatorTerms::default(), account) {
        Err(error @ OperatorError::Known(_)) => {
            Err(Failure::usage(error, "choose another name with `--operator NAME`"))
        }
        result => result.map_err(operators::failed),
    }
}

/// The same on either side.
pub async fn describe(context: &Context) -> Result<Contents, Failure> {
    let has_tasks = backup_file::file_has_tasks(&backup_file::queue_file(&context.paths))?;
    let mut contents = Contents { clusters: Vec::new(), tied: Vec::new(), operators: Vec::new(), has_tasks };
    if !context.has_state() {
        return Ok(contents);
    }
    for record in context.store()?.clusters().await? {
        let is_tied = home::is_tied(&record, context) || context.is_maintained_elsewhere(&record.name)?;
        if is_tied { &mut contents.tied } else { &mut contents.clusters }.push(record.name);
    }
    let all = ControllerDir::of(&context.paths).operators().all().map_err(operators::failed)?;
    contents.operators = all.into_iter().map(|operator| operator.name).collect();
    Ok(contents)
}
