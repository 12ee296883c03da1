//! Finds the packages that a plan would remove or downgrade on existing hosts whose agent cannot say so. Changes nothing.

use std::collections::BTreeMap;

use futures_util::{StreamExt as _, stream};
use muster_api::Notice;
use muster_cloudinit::kinds::software::simulation;
use muster_cloudinit::{Checkout, Download, Item, StepKind, items};
use muster_plan::Verb;
use muster_types::NodeName;
use muster_types::shell::quote;

use super::file_changes::Comparison;
use super::system_diff::is_new;
use crate::compile::DesiredNode;

pub(crate) async fn ask(comparison: &Comparison<'_>) -> BTreeMap<NodeName, Vec<Notice>> {
    let prepared = comparison.prepared;
    let changed = prepared.plan.actions().iter().filter(|action| !matches!(action.verb, Verb::Keep | Verb::Remove));
    let verbs: BTreeMap<&NodeName, Verb> = changed.map(|action| (&action.node, action.verb)).collect();

    let mut work = Vec::new();
    for node in prepared.desired.iter().filter(|node| comparison.is_existing_host(node)) {
        if let Some(&verb) = verbs.get(&node.name)
            && (comparison.preview(&node.name).is_none() || comparison.current_agent(node, verb).is_none())
        {
            work.push(async move { (node.name.clone(), of_host(comparison, node, verb).await.unwrap_or_default()) });
        }
    }
    stream::iter(work).buffer_unordered(comparison.engine.config.concurrency_max).collect().await
}

/// If the script cannot be run, the node fails later with the reason.
async fn of_host(comparison: &Comparison<'_>, node: &DesiredNode, verb: Verb) -> Option<Vec<Notice>> {
    let document = comparison.document(&node.name, 0)?;
    let applied = comparison.applied(&node.name, verb);
    let doubt = if matches!(verb, Verb::Configure | Verb::Start) {
        "; they may also be from an interrupted run, since the node could not be asked"
    } else {
        ""
    };
    let mut notices = Vec::new();
    for step in document.steps.iter().filter(|step| is_new(step, &applied)) {
        let consequences = match &step.kind {
            StepKind::Packages(list) => {
                let script = simulation::script(&list.packages);
                simulation::parse(&comparison.run_in_time(node, verb, &script).await.ok()?)
            }
            StepKind::AbsentPackage(absent) => simulation::parse_removal(
                &absent.name,
                &comparison.run_in_time(node, verb, &simulation::removal_script(&absent.name)).await.ok()?,
            ),
            StepKind::Download(download) | StepKind::Checkout(Checkout(download)) => {
                // The former version is the cluster's own.
                if items(&applied).contains(&download.item()) {
                    continue;
                }
                let script = format!("ls -A {} 2>/dev/null | head -n 1", quote(&download.path));
                if !comparison.run_in_time(node, verb, &script).await.ok()?.is_empty() {
                    notices.push(Notice {
                        item: download.item().to_string(),
                        effect: format!("{}{doubt}", Download::OVERWRITES),
                        interrupts_work: true,
                    });
                }
                continue;
            }
            _ => continue,
        };
        notices.extend(consequences.into_iter().map(|found| Notice {
            item: Item::Package(found.package).to_string(),
            effect: found.effect,
            interrupts_work: true,
        }));
    }
    Some(notices)
}
