//! Plans and carries out the replacement of keys: those of a cluster, of the controller, or after a theft all of a state.

use std::collections::BTreeMap;

use muster_api::access::{CLOSE_SESSIONS, Credentials, Session};
use muster_app::error::Failure;
use muster_app::exit::ExitStatus;
use muster_cluster::agents::on_each;
use muster_cluster::context::Context;
use muster_cluster::controller::backup_key::LentKeys;
use muster_cluster::controller::installation::Installation;
use muster_cluster::open::Opened;
use muster_cluster::rotation::{self, Reasons};
use muster_cluster::select::select;
use muster_cluster::state::operators;
use muster_cluster::store::controller_dir::ControllerDir;
use muster_engine::vpn::Vpn;
use muster_pki::Secrets;
use muster_pki::named::NamedCa;
use muster_types::{ClusterName, fold_names};

use super::report::{AccessItem, AccessReport};
use crate::ca::{authorities, changes};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Scope {
    Cluster,
    Controller,
    Theft,
}

pub struct RotationPlan {
    pub report: AccessReport,
    scope: Scope,
    /// Each with the nodes that it will miss.
    clusters: Vec<(Opened, Reasons)>,
    named: Vec<NamedCa>,
    /// Only after a theft, which cannot wait for a new key of the backups.
    backup_keys: Option<LentKeys>,
}

/// Changes nothing.
pub async fn plan(scope: Scope, context: &Context) -> Result<RotationPlan, Failure> {
    if scope != Scope::Theft {
        Installation::require_private_backups(context)?;
    }
    let mut plan = RotationPlan {
        report: AccessReport::default(),
        scope,
        clusters: Vec::new(),
        named: Vec::new(),
        backup_keys: None,
    };
    match scope {
        Scope::Cluster => Box::pin(plan.add_cluster(None, context)).await?,
        Scope::Controller => plan.add_controller(context)?,
        Scope::Theft => {
            plan.add_controller(context)?;
            for record in context.store()?.clusters().await? {
                // One cluster must not keep the others open.
                let added = Box::pin(plan.add_cluster(Some(record.name.as_str()), context)).await;
                plan.report.add_unreached(&record.name, added.map(|()| []));
            }
            plan.named = authorities(context).all()?;
            for ca in &plan.named {
                plan.report.items.push(AccessItem::new("ca", ca.name(), &changes::effect_of_replacement(ca)?));
                plan.report.items.push(AccessItem::new(
                    "session",
                    ca.name(),
                    "those with its SSH certificates are closed",
                ));
            }
            plan.add_backups(context)?;
            let detail =
                "replace the SSH keys, keys of backups, and credentials of clouds and databases on the stolen computer";
            plan.report.remaining.push(AccessItem::new("secret", "your own", detail));
        }
    }
    if plan.report.items.is_empty() && plan.report.unreached.is_empty() {
        let hint = "first run `muster state restore BACKUP`, or without a backup `muster state adopt --file FILE`";
        return Err(Failure::new("this state has no such keys", hint, ExitStatus::FAILED));
    }
    Ok(plan)
}

impl RotationPlan {
    fn add_controller(&mut self, context: &Context) -> Result<(), Failure> {
        let place = ControllerDir::of(&context.paths);
        if place.existing_authority()?.is_some() {
            self.report.items.push(AccessItem::new("ca", "controller", "gets a new key, and another fingerprint"));
        }
        for operator in place.operators().all().map_err(operators::failed)? {
            if self.scope == Scope::Theft {
                self.report.items.push(AccessItem::new("operator", &operator.name, "is removed"));
            } else {
                let detail = "needs `muster context trust` with the new fingerprint before its next connection";
                self.report.remaining.push(AccessItem::new("operator", &operator.name, detail));
            }
        }
        Ok(())
    }

    fn add_backups(&mut self, context: &Context) -> Result<(), Failure> {
        self.backup_keys = LentKeys::find(context)?;
        if let Some(LentKeys { remedy, .. }) = &self.backup_keys {
            self.report.items.push(AccessItem::new(
                "key",
                "backups",
                "no scheduled backup is written with it any more",
            ));
            let detail = format!("are suspended until they have a new key: run `{remedy}`");
            self.report.remaining.push(AccessItem::new("secret", "backups", &detail));
        }
        Ok(())
    }

    async fn add_cluster(&mut self, name: Option<&str>, context: &Context) -> Result<(), Failure> {
        let (opened, is_theft) = (context.open(name).await?, self.scope == Scope::Theft);
        let (cluster, report) = (&opened.name, &mut self.report);
        if !is_theft && opened.authority()?.rotation().is_some_and(|rotation| rotation.is_after_theft) {
            return Err(Failure::usage("the rotation after a theft is not finished", "add `--stolen`"));
        }
        let item = |kind, name: &str, detail: &str| AccessItem::new(kind, name, detail).of(cluster);
        for secret in Secrets::read(&context.pki(cluster))?.names().filter(|_| is_theft) {
            report.remaining.push(item("secret", secret, "give it a new value under `secrets`, and run `muster up`"));
        }
        let missed = rotation::survey(&opened, is_theft, context).await?;

        let mut nodes: Vec<_> = opened.nodes().await?.into_iter().map(|record| record.name).collect();
        nodes.retain(|node| !missed.contains_key(node));
        let detail = "gets a new key; earlier backups can then no longer reach the nodes";
        report.items.push(AccessItem { nodes, ..item("ca", cluster.as_str(), detail) });
        report.items.push(item("key", "gossip", "is replaced"));
        for provider in opened.providers.each().filter(|provider| provider.capabilities().login_key.is_some()) {
            report.items.push(item("key", provider.name(), "the key for SSH is replaced"));
        }
        if let Some(network) = opened.providers.vpn().map(Vpn::read).transpose()?.flatten() {
            let invited = network.members.iter().filter(|(_, member)| member.invitation.is_some());
            report.items.extend(invited.map(|(node, _)| item("invitation", node.as_str(), "is withdrawn")));
            report
                .items
                .extend(network.people.keys().filter(|_| is_theft).map(|name| item("profile", name, "is removed")));
        }
        report.add_unreached(cluster, Ok(missed.clone()));
        self.clusters.push((opened, missed));
        Ok(())
    }

    /// After an interruption, the same command continues.
    pub async fn apply(mut self, context: &Context) -> Result<AccessReport, Failure> {
        let (place, is_theft) = (ControllerDir::of(&context.paths), self.scope == Scope::Theft);
        self.report.unreached.retain(|unreached| unreached.node.is_none());
        if let Some(keys) = &self.backup_keys {
            keys.mark_exposed(context)?;
        }
        if is_theft {
            place.set_theft_open(true)?;
            // First, since a token reaches the nodes with whatever keys the controller has.
            for operator in place.operators().all().map_err(operators::failed)? {
                place.operators().remove(&operator.name).map_err(operators::failed)?;
            }
        }
        if let Some(authority) = place.existing_authority()?.filter(|_| self.scope != Scope::Cluster) {
            // Nobody has the key of an interrupted rotation, unless it was stolen.
            authority.finish_rotation(&BTreeMap::new())?;
            authority.begin_rotation(is_theft)?;
            authority.switch_keys()?;
            authority.finish_rotation(&BTreeMap::new())?;
            self.report.fingerprint = Some(muster_transport::fingerprint(place.authority()?.ca_der()));
        }
        for (opened, missed) in &self.clusters {
            let rotated = Box::pin(rotation::rotate(opened, is_theft, missed.clone(), context)).await;
            self.report.add_unreached(&opened.name, if is_theft { rotated } else { Ok(rotated?) });
        }
        for ca in &mut self.named {
            context.reporter.notice(&format!("the CA {} gets a new key", ca.name()));
            let mut outdated = changes::replace_keys(ca, None, context).await?;
            outdated.retain(|node| self.report.unreached.iter().all(|known| known.name() != node.name()));
            self.report.unreached.extend(outdated);
        }
        for (opened, _) in self.clusters.iter().filter(|_| is_theft) {
            let closed = Box::pin(close_sessions(&opened.name, &self.named, &mut self.report, context)).await;
            self.report.add_unreached(&opened.name, closed);
        }
        if is_theft && self.report.unreached.iter().all(|unreached| unreached.node.is_some()) {
            place.set_theft_open(false)?;
        }
        self.report.is_applied = true;
        Ok(self.report)
    }
}

/// A session outlasts the trust in its certificate. Returns the further nodes that have not answered.
async fn close_sessions(
    cluster: &ClusterName,
    cas: &[NamedCa],
    report: &mut AccessReport,
    context: &Context,
) -> Result<Reasons, Failure> {
    let keys = cas.iter().map(NamedCa::retired_ssh_keys).collect::<Result<Vec<_>, _>>()?;
    let stolen = &Credentials { keys: keys.into_iter().flatten().collect(), ..Credentials::default() };
    let opened = context.open(Some(cluster.as_str())).await?;
    let mut records = opened.nodes().await?;
    for unreached in report.unreached.iter().filter(|unreached| unreached.cluster == *cluster) {
        records.retain(|record| unreached.node.as_ref().is_some_and(|node| *node != record.name));
    }

    let mut silent = Reasons::new();
    for (record, answer) in
        on_each(&opened.links()?, &records, |_, link| async move { link.ask(&CLOSE_SESSIONS, stolen).await }).await
    {
        let sessions =
            answer.map_err(|error| silent.insert(record.name.clone(), format!("its sessions may be open: {error}")));
        for Session { account, process, is_attributed, .. } in sessions.unwrap_or_default() {
            let (list, result) = if is_attributed {
                (&mut report.items, "is closed")
            } else {
                (&mut report.remaining, "may be the thief's; no log says whose it is")
            };
            AccessItem::new("session", &account, &format!("process {process} of sshd {result}"))
                .of(cluster)
                .add_to(list, &record.name);
        }
    }
    Ok(silent)
}

/// Gives nodes that have missed a rotation the current keys, after a question.
pub async fn enrol(nodes: &str, context: &Context) -> Result<AccessReport, Failure> {
    let (opened, mut records) = select(nodes, context).await?;
    let names = fold_names(records.iter().map(|record| record.name.as_str()));
    if !context
        .confirm(&format!("Whoever has the old keys may have changed {names}. Let it into the cluster again?"))?
    {
        return Err(Failure::declined("nothing was changed", "`muster node replace` gives a node a new machine"));
    }
    // The others may be reached only through them.
    let network = opened.providers.vpn().map(Vpn::read).transpose()?.flatten();
    records.sort_by_key(|record| !network.as_ref().is_some_and(|network| network.is_hub(&record.name)));

    let mut report = AccessReport::default();
    for record in &records {
        let problems = match Box::pin(rotation::enrol(&opened, record, context)).await {
            Ok(problems) => {
                let item = AccessItem::new("ca", opened.name.as_str(), "only the current keys are accepted");
                item.of(&opened.name).add_to(&mut report.items, &record.name);
                problems
            }
            Err(failure) if records.len() == 1 => return Err(failure),
            Err(failure) => Reasons::from([(record.name.clone(), failure.message())]),
        };
        report.add_unreached(&opened.name, Ok(problems));
    }
    report.is_applied = true;
    Ok(report)
}
