//! Creates groups, and adds their members.

use async_trait::async_trait;
use muster_api::Difference;
use muster_cloudinit::{Group, Item};

use super::{account_tool, is_missing, succeed};
use crate::apply::journal::StepDetails;
use crate::apply::steps::accounts::{Accounts, lock};
#[cfg(test)]
use crate::apply::steps::kinds::Sample;
use crate::apply::steps::kinds::{Applies, Forecast, Observation, unless};
use crate::apply::steps::undo::{Account, Ledger};
use crate::apply::steps::{Applied, Context, Machine, StepError};

#[async_trait]
impl Applies for Group {
    fn observe(&self, machine: &Machine, done: Option<&StepDetails>) -> Observation {
        if matches!(group_holds(machine, self), Ok(true)) && done.is_some() {
            return Ok(Vec::new());
        }
        differences(machine, &self.name, &self.members)
    }

    fn forecast(&self, machine: &Machine) -> Forecast {
        let exists = matches!(machine.directory().group(&self.name), Ok(Some(_)));
        Forecast::of_checks([if exists { group_holds(machine, self).map(drop) } else { Ok(()) }])
    }

    async fn apply(&self, context: &mut Context<'_>) -> Result<Applied, StepError> {
        group(self, context).await
    }

    #[cfg(test)]
    fn sample() -> Sample {
        Sample {
            documents: ["groups: [lab]", "groups: [{lab: [root]}]"],
            setup: "",
            existing: "echo lab:x:2000: >> etc/group",
            by_hand: "sed -i 's/:root$/:/' etc/group",
            probe: "grep ^lab etc/group | cut -d: -f1,4",
            shows: ["lab:", "lab:root"],
            kept: &["group:lab"],
        }
    }
}

pub(super) fn differences(machine: &Machine, group: &str, members: &[String]) -> Observation {
    let exists = machine.directory().group(group)?.is_some();
    let missing = Difference::new("/etc/group", format!("new group {group}")).lacking(&Item::Group(group.to_owned()));
    let mut differences = Vec::from_iter((!exists).then_some(missing));
    for member in members {
        let mut accounts = Accounts::load(machine)?;
        let is_member = exists && accounts.add_member(group, member).is_ok() && !accounts.changed();
        differences.extend(unless(is_member, "/etc/group", format!("{member} joins the group {group}")));
    }
    Ok(differences)
}

async fn group(group: &Group, context: &mut Context<'_>) -> Result<Applied, StepError> {
    let machine = context.machine;
    let mut changed = ensure_group(&group.name, None, context).await?;
    let _lock = lock(machine).await?;
    let mut accounts = Accounts::load(machine)?;
    let mut warnings = Vec::new();
    for member in &group.members {
        if machine.directory().user(member)?.is_some() {
            accounts.add_member(&group.name, member)?;
        } else {
            warnings.push(format!("{member} was not added to the group {}: there is no such user", group.name));
        }
    }
    changed |= accounts.changed();
    accounts.save()?;
    Ok(Applied { changed, warnings, ..Applied::default() })
}

fn group_holds(machine: &Machine, group: &Group) -> Result<bool, StepError> {
    let mut accounts = Accounts::load(machine)?;
    for member in &group.members {
        if machine.directory().user(member)?.is_some() {
            accounts.add_member(&group.name, member)?;
        }
    }
    Ok(!accounts.changed() && machine.directory().group(&group.name)?.is_some())
}

/// Creates a missing group, with the node's own tool if available.
pub(in crate::apply) async fn ensure_group(
    name: &str,
    id: Option<u32>,
    context: &mut Context<'_>,
) -> Result<bool, StepError> {
    let machine = context.machine;
    if !is_missing(machine, &Account::Group(name.to_owned())).await? {
        return Ok(false);
    }
    if let Some(program) = machine.find("groupadd") {
        let mut command = account_tool(machine, &program);
        if let Some(gid) = id.or(Ledger::on(machine).id_above_deleted()?) {
            command.arg("--gid").arg(gid.to_string());
        }
        command.arg("--").arg(name);
        succeed(context, command).await?;
    } else {
        let _lock = lock(machine).await?;
        let mut accounts = Accounts::load(machine)?;
        match id {
            Some(id) => accounts.add_group_with(name, id),
            None => accounts.add_group(name, false)?,
        }
        accounts.save()?;
    }
    Ok(true)
}
