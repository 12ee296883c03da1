//! Applies each kind of step to the node. All steps can be repeated: they only change what differs.

mod account_files;
mod accounts;
mod append;
mod blocks;
mod context;
mod directory;
mod error;
mod files;
mod grants;
mod labels;
mod mounts;
mod names;
mod packages;
mod passwords;
mod power;
mod refusals;
mod reload;
mod safe_path;
pub(super) mod services;
pub(super) mod undo;
pub(super) mod users;

#[cfg(test)]
mod tests;

use muster_cloudinit::{Step, StepKind, expand_message};
use muster_types::Timestamp;

pub(super) use append::earlier as earlier_addition;
pub(super) use context::{Applied, Context, Machine};
pub(super) use directory::look_up_accounts;
pub(super) use error::StepError;
pub(super) use grants::Grants;
pub(super) use power::PowerDue;
pub(super) use refusals::refusal;
pub(crate) use safe_path::{is_guarded_folder, make_folder};
pub(super) use users::{ensure_authorized_keys, has_shared_keys};

use super::journal::StepDetails;

/// Applies a step that is not a command.
pub(super) async fn apply(step: &Step, context: &mut Context<'_>) -> Result<Applied, StepError> {
    undo::require_import(context.machine)?;
    undo::record_unit(context.machine, &step.kind).await?;
    if let StepKind::File(file) = &step.kind {
        undo::Ledger::on(context.machine).record_target(context.machine.inside(&file.path))?;
    }
    let new_paths = labels::new_paths(&step.kind, context);
    let applied = apply_kind(step, context).await;
    // Also after a failure, since the next attempt finds what this one has created.
    let labelled = labels::restore(new_paths, context).await;
    let mut applied = applied?;
    labelled?;
    warn_of_unread_settings(context.machine, &step.kind);
    applied.warnings.extend(context.machine.take_warnings());
    Ok(applied)
}

/// Older systems have no such folder in the settings of sshd, so `ssh_pwauth` would have no effect.
fn warn_of_unread_settings(machine: &Machine, kind: &StepKind) {
    let StepKind::File(file) = kind else { return };
    let ignores =
        |settings: String| !settings.lines().any(|line| line.trim_start().to_lowercase().starts_with("include"));
    if file.path.starts_with("/etc/ssh/sshd_config.d/")
        && fs_err::read_to_string(machine.inside("/etc/ssh/sshd_config")).is_ok_and(ignores)
    {
        machine.warn(format!("sshd does not read {}: add `Include sshd_config.d/*.conf` to its settings", file.path));
    }
}

async fn apply_kind(step: &Step, context: &mut Context<'_>) -> Result<Applied, StepError> {
    let machine = context.machine;
    let kind = machine.barred.lock().restrict(&step.kind);
    match &*kind {
        StepKind::Command(_) => unreachable!("commands are run by a shell"),
        StepKind::File(file) if file.append => append::apply(file, context),
        StepKind::File(file) => files::apply(machine, file).map(Applied::changed),
        StepKind::Absent(path) => {
            let copies = context.scratch.with_file_name(undo::COPIES);
            undo::Ledger::on(machine).delete(&machine.inside(path), &copies).map(Applied::changed)
        }
        StepKind::Mount(mount) => mounts::apply(mount, context).await,
        StepKind::Hostname(hostname) => names::hostname(machine, hostname).map(Applied::changed),
        StepKind::EtcHosts(hosts) => names::etc_hosts(machine, hosts).map(Applied::changed),
        StepKind::Group(group) => users::group(group, context).await,
        StepKind::User(user) => users::user(user, context).await.map(Applied::changed),
        StepKind::Password(password) => passwords::apply(machine, password).await.map(Applied::changed),
        StepKind::AuthorizedKeys(keys) => users::ensure_authorized_keys(machine, keys).map(Applied::changed),
        StepKind::Timezone(zone) => names::timezone(machine, zone).map(Applied::changed),
        StepKind::Packages(packages) => packages::install(packages, context).await,
        StepKind::UpdateIndex => packages::update(context).await,
        StepKind::Upgrade => packages::upgrade(context).await,
        StepKind::Reload(reload) => reload::run(reload, context).await,
        StepKind::FinalMessage(message) => final_message(message, context),
        StepKind::PowerState(power) => power::prepare(power, context).await,
    }
}

/// Whether the result of a step still exists. Changes nothing, and starts no programs after `look_up_accounts`.
pub(super) fn holds(machine: &Machine, kind: &StepKind, memo: &StepDetails) -> bool {
    let kind = machine.barred.lock().restrict(kind);
    let holds = match &*kind {
        StepKind::File(file) if file.append => append::holds(machine, file, memo),
        StepKind::File(file) => files::holds(machine, file),
        StepKind::Absent(path) => undo::is_present(&machine.inside(path)).map(|is_present| !is_present),
        StepKind::Mount(mount) => mounts::holds(machine, mount, memo),
        StepKind::Hostname(hostname) => names::hostname_holds(machine, hostname),
        StepKind::EtcHosts(hosts) => names::etc_hosts_hold(machine, hosts),
        StepKind::Group(group) => users::group_holds(machine, group),
        StepKind::User(user) => users::user_holds(machine, user),
        StepKind::Password(password) => passwords::holds(machine, password),
        StepKind::AuthorizedKeys(keys) => users::has_authorized_keys(machine, keys),
        StepKind::Timezone(zone) => names::timezone_holds(machine, zone),
        StepKind::Packages(packages) => packages::missing(machine, packages).map(|missing| missing.is_empty()),
        // These run once, whatever happens to their results.
        StepKind::Command(_)
        | StepKind::UpdateIndex
        | StepKind::Upgrade
        | StepKind::Reload(_)
        | StepKind::FinalMessage(_)
        | StepKind::PowerState(_) => Ok(true),
    };
    // If the check fails, the step runs again and reports the error.
    holds.unwrap_or(false)
}

/// Whether a step that is about to run makes a later one run again, although that one would see no reason.
pub(super) fn makes_due(machine: &Machine, first: &Step, later: &Step) -> bool {
    match (&first.kind, &later.kind) {
        (_, StepKind::Reload(reload)) => reload.watches(&first.kind),
        (StepKind::User(user), StepKind::Password(password)) => {
            user.name == password.user && matches!(machine.directory().user(&user.name), Ok(None))
        }
        _ => false,
    }
}

/// Whether a reboot has removed the result of a step. Files that survive reboots are not checked, because a command may
/// have changed them since.
pub(super) fn lost_by_reboot(machine: &Machine, kind: &StepKind, memo: &StepDetails) -> bool {
    let may_be_lost = match kind {
        StepKind::File(file) => files::is_made_at_boot(machine, &file.path),
        StepKind::Mount(_) | StepKind::Hostname(_) | StepKind::EtcHosts(_) => true,
        _ => false,
    };
    may_be_lost && !holds(machine, kind, memo)
}

fn final_message(message: &str, context: &mut Context<'_>) -> Result<Applied, StepError> {
    let uptime =
        crate::resources::boot::uptime_seconds().map_or_else(|_| "?".to_owned(), |seconds| format!("{seconds:.2}"));
    let now = Timestamp::now().to_zoned(jiff::tz::TimeZone::UTC);
    let variables = [
        ("timestamp", jiff::fmt::rfc2822::to_string(&now).unwrap_or_else(|_| now.timestamp().to_string())),
        ("uptime", uptime),
        ("version", env!("CARGO_PKG_VERSION").to_owned()),
        ("datasource", "muster".to_owned()),
    ];
    context.log.line(expand_message(message.trim_end(), &variables).as_str()).map_err(StepError::Log)?;
    Ok(Applied::changed(true))
}
