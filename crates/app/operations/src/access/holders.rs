//! Reports who has held the state, and what ends the access that a copy of it gives.

use muster_api::access::Credentials;
use muster_app::error::Failure;
use muster_cluster::context::Context;
use muster_cluster::controller::installation::Installation;
use muster_cluster::controller::{logins, restart};
use muster_cluster::rotation::holders::Holder;
use muster_cluster::state::operators;
use muster_cluster::store::controller_dir::ControllerDir;
use muster_pki::Secrets;

use super::of_cluster::ClusterAccess;
use super::report::{AccessItem, AccessReport};
use crate::ca::authorities;

/// Leaves the holders who are this person to the user, with the remedies, and lists the others.
pub(super) fn add_to(
    report: &mut AccessReport,
    clusters: &[ClusterAccess],
    is_own_name: impl Fn(&str) -> bool,
    person: &Credentials,
    context: &Context,
) -> Result<(), Failure> {
    let is_meant = |name: &str| is_own_name(name) || person.operators.contains(name);
    let place = if context.shared()?.is_some() { "its database" } else { "the account that has it" };
    for cluster in clusters {
        let name = &cluster.opened.name;
        let item = |holder: &Holder, detail: &str| AccessItem {
            nodes: holder.only_on.clone(),
            ..AccessItem::new("state", &holder.name, detail).of(name)
        };
        let (meant, others): (Vec<&Holder>, Vec<&Holder>) = cluster.holders.iter().partition(|it| is_meant(&it.name));
        report.holders.extend(others.into_iter().map(|holder| item(holder, &holding(holder))));
        for holder in &meant {
            let remedy = if holder.only_on.is_empty() {
                format!("end their access to {place}, then run `muster access rotate -c {name}`")
            } else {
                "replace these nodes, or run `muster access enrol NODE`".to_owned()
            };
            report.remaining.push(item(holder, &format!("{}; {remedy}", holding(holder))));
        }

        if !meant.is_empty() {
            let detail = "is in the state; give it a new value under `secrets`, and run `muster up`";
            for secret in Secrets::read(&context.pki(name))?.names() {
                report.remaining.push(AccessItem::new("secret", secret, detail).of(name));
            }
        }
    }

    let borrowers = Installation::read(context)?.map(|installation| installation.backup_holders).unwrap_or_default();
    for operator in borrowers.iter().filter(|operator| is_meant(operator)) {
        let detail = "may have the key of the scheduled backups; first give them a new one, with `muster state move`";
        report.remaining.push(AccessItem::new("secret", operator, detail));
    }
    add_other_hosts(report, person, context)?;
    if report.names_holder() { add_other_keys(report, context) } else { Ok(()) }
}

/// The accounts that an installed controller knows as the person's, and that the command does not end.
fn add_other_hosts(report: &mut AccessReport, person: &Credentials, context: &Context) -> Result<(), Failure> {
    let Some(Installation { server, .. }) = Installation::here(context)? else { return Ok(()) };
    let is_node = restart::own_claim()?.is_some();
    let all = ControllerDir::of(&context.paths).operators().all().map_err(operators::failed)?;
    let (own, others): (Vec<_>, Vec<_>) = all.iter().partition(|operator| person.operators.contains(&operator.name));
    for account in own.iter().filter_map(|operator| operator.account()) {
        let is_shared = account == "root" || others.iter().any(|other| other.account() == Some(account));
        let detail = if !is_node {
            format!("is on {server}, which is no node; end the access to it, since root there has the state")
        } else if person.account.as_deref() != Some(account) && !is_shared {
            format!("is this operator's on {server}; `muster access end {account}` ends it")
        } else {
            continue;
        };
        report.remaining.push(AccessItem::new("account", account, &detail));
    }
    for account in logins::reserved_accounts(&person.operators, context)? {
        let detail = "is on a host for backups or jumps, which is no node; end this person's access to it";
        report.remaining.push(AccessItem::new("account", &account, detail));
    }
    Ok(())
}

fn holding(holder: &Holder) -> String {
    let since = holder.since.map(|since| format!(" since {}", since.strftime("%Y-%m-%d"))).unwrap_or_default();
    if holder.only_on.is_empty() {
        format!("has held the state{since}, and so is root on all nodes")
    } else {
        "has held the state before a rotation that these nodes have missed".to_owned()
    }
}

/// The keys in the state that belong to no cluster.
fn add_other_keys(report: &mut AccessReport, context: &Context) -> Result<(), Failure> {
    for ca in authorities(context).all()? {
        let detail = format!("its key is in the state; run `muster ca rotate {} --replace`", ca.name());
        report.remaining.push(AccessItem::new("ca", ca.name(), &detail));
    }
    if ControllerDir::of(&context.paths).existing_authority()?.is_some() {
        let detail = "its key is in the state; run `muster access rotate --controller`";
        report.remaining.push(AccessItem::new("ca", "controller", detail));
    }
    Ok(())
}
