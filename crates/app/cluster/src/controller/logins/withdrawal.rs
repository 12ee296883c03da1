//! Removes the controller's key from hosts that it no longer needs.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use muster_app::error::Failure;
use muster_provider::ExistingHosts;
use muster_types::Timestamp;
use muster_types::shell::quote;

use super::{Holding, Login, Logins, key_line, place, settings};
use crate::context::Context;
use crate::controller::installation::Installation;

/// Defines `remove_lines OPTIONS TEXT`, which takes the lines that `grep` finds out of the account's `authorized_keys`.
pub const REMOVE_LINES: &str = r#"remove_lines() {
    file=$(readlink -f ~/.ssh/authorized_keys) && grep -qs "$1" -e "$2" "$file" || return 0
    new=$file.muster-$$
    if cp -p "$file" "$new" && { grep -v "$1" -e "$2" "$file" >"$new" || [ $? = 1 ]; }; then
        sync "$new" 2>/dev/null; mv -f "$new" "$file" && { restorecon "$file" 2>/dev/null; return 0; }
    fi
    rm -f "$new"; return 1
}
"#;
/// The run of a colleague may wait this long for an answer before it adds a host.
const PATIENCE: Duration = Duration::from_hours(24);

/// Called after each command that may have changed clusters or operators. Does nothing unless this is an installed controller.
pub async fn withdraw_unused(context: &Context) -> Result<(), Failure> {
    let Some(installation) = Installation::here(context)? else { return Ok(()) };
    // An operator may have left.
    settings::write(context)?;
    let logins = Logins::read(context)?;
    let held = held_hosts(&logins, context).await?;
    let is_awaited = |login: &Login| {
        let is_ours = login.accounts.iter().any(|account| Some(&account.operator) == context.caller.as_ref());
        !login.was_used && !is_ours && Timestamp::now() < login.added_at + PATIENCE
    };
    let is_needed = |login: &&Login| held.contains_key(&login.place()) || login.is_backup_target || is_awaited(login);
    let mut needed: Vec<&Login> = logins.hosts.iter().filter(is_needed).collect();
    let mut kept = BTreeSet::new();
    while let Some(login) = needed.pop() {
        if kept.insert(login.place()) {
            needed.extend(login.route.jump.as_deref().and_then(|jump| logins.find(jump)));
        }
    }

    if logins.hosts.iter().any(|login| login.holding.as_ref() != held.get(&login.place())) {
        Logins::change(context, |logins| {
            for login in &mut logins.hosts {
                login.holding = held.get(&login.place()).cloned();
                login.was_used |= login.holding.is_some();
            }
        })?;
    }
    withdraw(&logins, &kept, &installation, context).await
}

/// The controller keeps its access to this host without a cluster, and no longer to an earlier one.
pub async fn set_backup_target(place: Option<&str>, context: &Context) -> Result<(), Failure> {
    Logins::change(context, |logins| {
        for login in &mut logins.hosts {
            login.was_used |= login.is_backup_target;
            login.is_backup_target = Some(login.place().as_str()) == place;
        }
    })?;
    withdraw_unused(context).await
}

/// Before the controller is removed.
pub async fn withdraw_all(context: &Context) -> Result<(), Failure> {
    let Some(installation) = Installation::here(context)? else { return Ok(()) };
    withdraw(&Logins::read(context)?, &BTreeSet::new(), &installation, context).await
}

async fn held_hosts(known: &Logins, context: &Context) -> Result<BTreeMap<String, Holding>, Failure> {
    let mut held = BTreeMap::new();
    for record in context.store()?.clusters().await? {
        let sender = if context.has_sent_credentials(&record)? { context.caller.clone() } else { None };
        let providers = context.providers_of(&record).await?;
        let logins = providers.existing_hosts().map(ExistingHosts::recorded_logins).transpose()?;
        let recorded = logins.iter().flatten().map(|login| place(&login.host, login.port));
        // The file also has those that could not be added yet.
        for place in recorded.chain(record.reading.hosts.into_values()) {
            let earlier = || known.find(&place)?.holding.clone()?.password_owner;
            let password_owner = sender.clone().or_else(earlier);
            held.insert(place, Holding { password_owner });
        }
    }
    Ok(held)
}

/// One host after the other, since they may share a home; jump hosts last.
async fn withdraw(
    logins: &Logins,
    kept: &BTreeSet<String>,
    installation: &Installation,
    context: &Context,
) -> Result<(), Failure> {
    let mut unused: Vec<&Login> = logins.hosts.iter().filter(|login| !kept.contains(&login.place())).collect();
    unused.sort_by_key(|login| login.route.jump.is_none());
    for login in unused {
        let place = login.place();
        let script = format!("{REMOVE_LINES}remove_lines -xF {}", quote(&key_line(&installation.public_key, &place)));
        let accounts = login.accounts.iter().filter(|account| account.has_key);
        for account in accounts.map(|account| account.name.as_str()).collect::<BTreeSet<_>>() {
            if let Err(problem) = Box::pin(settings::run(logins, login, Some(account), &script, context)).await {
                let hint =
                    format!("remove the line with `muster-controller@` from ~{account}/.ssh/authorized_keys there");
                context.reporter.problem(&format!("the controller's SSH key may remain on {problem}"), &hint);
            }
        }
        Logins::change(context, |logins| logins.hosts.retain(|other| other.place() != place))?;
    }
    Ok(())
}
