//! Reports who has held the state, and what ends the access that a copy of it gives.

use muster_app::error::Failure;
use muster_cluster::agents::rotation::holders::Holder;
use muster_cluster::context::Context;
use muster_cluster::controller_dir::installation::Installation;
use muster_cluster::controller_dir::{ControllerDir, operators, restart};
use muster_pki::Secrets;

use super::of_cluster::ClusterAccess;
use super::report::{AccessItem, AccessReport};
use crate::ca::authorities;

/// Leaves the holders whose names `is_meant` accepts to the user, with the remedies, and lists the others.
pub(super) fn add_to(
    report: &mut AccessReport,
    clusters: &[ClusterAccess],
    is_meant: impl Fn(&str) -> bool,
    context: &Context,
) -> Result<(), Failure> {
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
        let detail = "may have the key of the scheduled backups; unless you have done so, give them a new one";
        report.remaining.push(AccessItem::new("secret", operator, detail));
    }
    add_controller_host(report, &is_meant, context)?;
    if report.names_holder() { add_other_keys(report, context) } else { Ok(()) }
}

/// Muster cannot end an account on the host of its controller, unless that is a node.
fn add_controller_host(
    report: &mut AccessReport,
    is_meant: &impl Fn(&str) -> bool,
    context: &Context,
) -> Result<(), Failure> {
    let Some(Installation { server, .. }) = Installation::here(context)? else { return Ok(()) };
    if restart::own_claim()?.is_none() {
        let all = ControllerDir::of(&context.paths).operators().all().map_err(operators::failed)?;
        for account in all.iter().filter(|operator| is_meant(&operator.name)).filter_map(|operator| operator.account())
        {
            let detail =
                format!("is on {server}, which is no node; end the access to it, since root there has the state");
            report.remaining.push(AccessItem::new("account", account, &detail));
        }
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
