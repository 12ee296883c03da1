//! Asks each node once after a restore whose access has ended meanwhile.

use std::collections::BTreeSet;

use muster_api::access::{ENDED_ACCESS, Ending, Endings};
use muster_app::error::Failure;
use muster_engine::endings;
use muster_types::{ClusterName, NodeName, OneLine, Phase, SignedDuration};

use crate::agents::on_each;
use crate::context::Context;
use crate::open::Opened;
use crate::state::operators;
use crate::store::controller_dir::ControllerDir;

/// The document with the nodes that have not answered yet.
pub(crate) const UNASKED: &str = "ended-access-unasked";

pub fn unasked(cluster: &ClusterName, context: &Context) -> Result<BTreeSet<NodeName>, Failure> {
    Ok(context.pki(cluster).json(UNASKED)?.unwrap_or_default())
}

pub async fn learn_endings(
    opened: &Opened,
    may_answer: impl Fn(&NodeName) -> bool,
    context: &Context,
) -> Result<(), Failure> {
    let unasked = unasked(&opened.name, context)?;
    if unasked.is_empty() {
        return Ok(());
    }
    let mut records = opened.nodes().await?;
    records.retain(|it| unasked.contains(&it.name) && it.phase != Phase::Stopped && may_answer(&it.name));
    let (mut reported, mut answered) = (Endings::default(), BTreeSet::new());
    for (record, answer) in
        on_each(&opened.links()?, &records, |_, link| async move { link.ask(&ENDED_ACCESS, &()).await }).await
    {
        if let Ok(answer) = answer {
            reported.merge(&answer.endings);
            answered.insert(record.name.clone());
        }
    }
    if answered.is_empty() {
        return Ok(());
    }
    accept(&opened.name, &reported, context)?;
    Ok(context.pki(&opened.name).update_json(UNASKED, |nodes: &mut BTreeSet<NodeName>| *nodes = &*nodes - &answered)?)
}

fn accept(cluster: &ClusterName, reported: &Endings, context: &Context) -> Result<(), Failure> {
    let (pki, all) = (context.pki(cluster), ControllerDir::of(&context.paths).operators());
    let (known, mut accepted) = (endings::read(&pki)?, Endings::default());
    for (person, ending) in reported.later_than(&known) {
        for operator in all.all().map_err(operators::failed)?.iter().filter(|it| it.created_at < ending.at) {
            if ending.credentials.operators.contains(&operator.name) {
                all.remove(&operator.name).map_err(operators::failed)?;
            }
        }
        let name = OneLine(person);
        if !ending.is_lifted {
            context.reporter.notice(&format!("{cluster}: the access of {name} stays ended"));
            accepted.0.insert(person.clone(), ending.clone());
        } else if let Some(own) = known.0.get(person).filter(|own| !own.is_lifted) {
            // No node may give access back.
            context.reporter.warning(&format!("{name} was allowed again after the backup, and loses access unless you run `muster access allow {name}`"));
            let at = ending.at.checked_add(SignedDuration::from_millis(1)).unwrap_or(ending.at);
            accepted.0.insert(person.clone(), Ending { at, ..own.clone() });
        }
    }
    Ok(endings::add(&pki, &accepted)?)
}
