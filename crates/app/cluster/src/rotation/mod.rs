//! Replaces the keys of a cluster through its agents; see `docs/decisions/0116-key-rotation.md`.
//!
//! Every step can be repeated, and between any two of them the owner and the nodes accept each other.

mod enrolment;
pub mod holders;
mod steps;
mod vpn;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use muster_api::rotation::{GossipKeyUse, TRUSTED};
use muster_app::error::Failure;
use muster_app::exit::ExitStatus;
use muster_engine::{AgentLink, Engine, LinkError};
use muster_store::NodeRecord;
use muster_types::{NodeName, fold_names};

pub use enrolment::enrol;
pub(crate) use vpn::forget_guests;

use crate::agents::gossip::GossipClient;
use crate::agents::on_each;
use crate::context::Context;
use crate::guards::DirectGoal;
use crate::open::{EngineOptions, Opened};
use crate::state::{key_holders, lease};

/// Nodes, each with a reason.
pub type Reasons = BTreeMap<NodeName, String>;

/// The nodes that a rotation would miss. Fails if it must not begin. Changes nothing.
pub async fn survey(opened: &Opened, is_after_theft: bool, context: &Context) -> Result<Reasons, Failure> {
    let (authority, records) = (opened.authority()?, opened.nodes().await?);
    let (mut missed, mut old) = (Reasons::new(), Vec::new());
    for (record, answer) in
        on_each(&opened.links()?, &records, |_, link| async move { link.ask(&TRUSTED, &()).await }).await
    {
        match answer {
            Err(error) if error.is_other_protocol() => old.push(record.name.as_str()),
            Err(error) if is_after_theft || !authority.has_missed_rotation(&record.name, &record.token) => {
                missed.insert(record.name.clone(), error.to_string());
            }
            _ => {}
        }
    }
    if !old.is_empty() {
        let message = format!("the agents of {} are of another release, and would miss the rotation", fold_names(old));
        return Err(Failure::new(message, format!("run `muster upgrade {}` first", opened.name), ExitStatus::FAILED));
    }

    let context = Context { cluster: Some(opened.name.to_string()), ..context.quiet() };
    let members =
        async { GossipClient::open(None, &context).await?.ask(|it| async move { it.members(None).await }).await };
    let members = Box::pin(members).await.map(|reply| reply.members).unwrap_or_default();
    for member in members.iter().filter(|member| crate::agents::gossip::is_there(member.status)) {
        if let Ok(node) = NodeName::new(member.name.as_str())
            && records.iter().all(|record| record.name != node)
        {
            missed.insert(node, "this state lacks it; first run `muster state adopt --file FILE`".to_owned());
        }
    }
    if is_after_theft || missed.is_empty() { Ok(missed) } else { Err(unreached(&missed)) }
}

fn unreached(missed: &Reasons) -> Failure {
    let reason = missed.values().next().map_or("", String::as_str);
    let message = format!("{} cannot get the new keys: {reason}", fold_names(missed.keys().map(NodeName::as_str)));
    let hint = "the cluster works as before; start or remove these nodes, and run the command again";
    Failure::new(message, hint, ExitStatus::UNREACHABLE)
}

/// Begins or continues a rotation. Returns the nodes on which old keys or profiles still work.
///
/// `missed` are those of the survey.
pub async fn rotate(
    opened: &Opened,
    is_after_theft: bool,
    missed: Reasons,
    context: &Context,
) -> Result<Reasons, Failure> {
    let engine = opened.engine("access rotate", EngineOptions::default())?.engine;
    lease::take(&engine, &opened.name, context).await?;
    let work = async {
        let goal = if is_after_theft { DirectGoal::Adopt } else { DirectGoal::Adjust };
        let permit = goal.permit(&engine, opened, context).await?;
        // The thief may have taken the cluster over. Access has to end even if a cloud does not answer.
        if is_after_theft && let Err(error) = permit.adopt(&engine, &opened.name).await {
            context.reporter.warning(&format!("cannot list the machines: {}", muster_stdx::chain(&error)));
        }

        let opened = context.open(Some(opened.name.as_str())).await?;
        let records = opened.nodes().await?;
        let mut run = Run { engine: &engine, context, opened, records, is_after_theft, missed };
        // The thief may also have the keys of a rotation that is open.
        if is_after_theft && run.opened.authority()?.rotation().is_some() {
            Box::pin(run.rotate()).await?;
        }
        let mut problems = loop {
            let missed_before = run.missed.len();
            let problems = Box::pin(run.rotate()).await?;
            // A node that was lost on the way has the new keys, and still obeys the stolen ones.
            if !is_after_theft || run.missed.len() == missed_before {
                break problems;
            }
        };
        problems.extend(run.missed);
        Ok(problems)
    };
    let result = Box::pin(work).await;
    engine.release().await?;
    result
}

struct Run<'a> {
    /// It holds the lease.
    engine: &'a Engine,
    context: &'a Context,
    /// Opened again after each change of the keys.
    opened: Opened,
    records: Vec<NodeRecord>,
    is_after_theft: bool,
    /// They get no further steps.
    missed: Reasons,
}

impl Run<'_> {
    /// Returns the nodes that have the new keys, but not the new peers of the VPN.
    async fn rotate(&mut self) -> Result<Reasons, Failure> {
        let (context, is_after_theft) = (self.context, self.is_after_theft);
        let authority = self.opened.authority()?;
        for record in self.records.iter().filter(|it| authority.has_missed_rotation(&it.name, &it.token)) {
            self.missed.insert(record.name.clone(), "it has missed an earlier rotation".to_owned());
        }
        // Those who are recorded only afterwards count as holders of the new keys.
        key_holders::update(&self.opened.name, context)?;
        authority.begin_rotation(is_after_theft)?;
        key_holders::update(&self.opened.name, context)?;
        if is_after_theft {
            vpn::forget_guests(&self.opened)?;
        }
        self.reopen().await?;

        let authority = &Arc::clone(self.opened.authority()?);
        let key = &authority.rotation().expect("it has just begun").gossip_key;
        self.step("the nodes learn to trust the new keys", |_, link| async move {
            steps::trust(&*link, authority.trusted_pem(), false).await?;
            steps::gossip_key(&*link, key, GossipKeyUse::Decrypt).await
        })
        .await?;

        authority.switch_keys()?;
        // A node that joins after an interruption must also understand those that still encrypt with the old key.
        let old_keys = authority.gossip_keys()?.into_iter().filter(|old| old != key);
        authority.store_gossip_keys(&std::iter::once(key.clone()).chain(old_keys).collect::<Vec<_>>())?;
        self.reopen().await?;
        self.step("the nodes get new certificates", |_, link| async move {
            steps::gossip_key(&*link, key, GossipKeyUse::Encrypt).await?;
            link.renew().await
        })
        .await?;
        authority.store_gossip_keys(std::slice::from_ref(key))?;

        // The lock keeps other commands from publishing a catalog with the old signature.
        let opened = context.open(Some(self.opened.name.as_str())).await?;
        let (_lock, unconfirmed) = steps::sign_services(&opened, context).await?;
        self.leave_out(unconfirmed)?;
        let authority = opened.authority()?;
        self.step("the nodes drop the old keys", |_, link| async move {
            steps::trust(&*link, authority.ca_pem(), is_after_theft).await?;
            steps::gossip_key(&*link, key, GossipKeyUse::Only).await
        })
        .await?;

        let scripts = &steps::LoginScripts::new(&opened, is_after_theft).await?;
        if !scripts.is_empty() {
            self.step("the machines of clouds get a new SSH key", |record, link| scripts.run(record, link)).await?;
        }
        self.finish().await
    }

    async fn finish(&mut self) -> Result<Reasons, Failure> {
        self.engine.lease(&self.opened.name).await?;
        let missed: BTreeSet<&NodeName> = self.missed.keys().collect();
        let problems = vpn::end_old_access(&self.opened, &missed, self.context).await?;
        if missed.is_empty() {
            steps::forget_login_keys(&self.opened)?;
        }
        let machines = self.records.iter().filter(|record| missed.contains(&record.name));
        self.opened.authority()?.finish_rotation(&machines.map(|it| (it.name.clone(), it.token.clone())).collect())?;
        self.reopen().await.map(|()| problems)
    }

    async fn reopen(&mut self) -> Result<(), Failure> {
        self.opened = self.context.open(Some(self.opened.name.as_str())).await?;
        Ok(())
    }

    async fn step<F>(&mut self, what: &str, call: impl Fn(&NodeRecord, Arc<dyn AgentLink>) -> F) -> Result<(), Failure>
    where
        F: Future<Output = Result<(), LinkError>>,
    {
        self.context.reporter.notice(&format!("{}: {what}", self.opened.name));
        let mut records = self.records.clone();
        records.retain(|record| !self.missed.contains_key(&record.name));
        let call = &call;
        let results = on_each(&self.opened.links()?, &records, |record, link| {
            steps::patiently(move || call(record, Arc::clone(&link)))
        })
        .await;

        let has_succeeded = results.iter().any(|(_, result)| result.is_ok());
        let failed = results.into_iter().filter_map(|(it, result)| Some((it.name.clone(), result.err()?.to_string())));
        self.leave_out(failed.collect())?;
        if !has_succeeded && !self.missed.is_empty() {
            // Probably this machine is cut off, or the cluster is stopped.
            return Err(unreached(&self.missed));
        }
        self.engine.lease(&self.opened.name).await?;
        Ok(())
    }

    /// Only a theft justifies cutting nodes off.
    fn leave_out(&mut self, mut failed: Reasons) -> Result<(), Failure> {
        failed.retain(|node, _| !self.missed.contains_key(node));
        if !self.is_after_theft && !failed.is_empty() {
            return Err(unreached(&failed));
        }
        self.missed.extend(failed);
        Ok(())
    }
}
