//! Tells the user what `--limit` does to the nodes that it leaves out. Pure.

use std::collections::BTreeMap;

use muster_plan::{ResourceChange, ResourceVerb, Risk};
use muster_types::{NodeName, ResourceKind, fold};

use crate::planning::change_rules::sets::split_recipes;
use crate::{Engine, Prepared};

pub(super) fn with_questions(engine: &Engine, mut prepared: Prepared) -> Prepared {
    let excluded = engine.policy().all_excluded().into_iter();
    let excluded: Vec<&NodeName> = excluded.filter(|node| prepared.observation.records.contains_key(*node)).collect();
    if excluded.is_empty() {
        return prepared;
    }
    let mut warnings = Vec::new();
    let mut by_effect: BTreeMap<String, Vec<NodeName>> = BTreeMap::new();
    for node in excluded {
        let is_wanted = prepared.desired.iter().any(|desired| desired.name == *node);
        let Some(planned) = prepared.edits.of(node).filter(|_| is_wanted) else {
            warnings.push(format!(
                "the file has no configuration for {node}, which is excluded, so it keeps all its access"
            ));
            continue;
        };
        let ended = &planned.from_record.access.ended;
        let files = ended.subjects().into_iter().filter(|subject| subject.starts_with('/'));
        let losses =
            files.map(|path| format!("what the edit removes from {path} ends, even if it only moves to another file"));
        let splits = split_recipes(&prepared, node).into_iter();
        let splits = splits.map(|recipe| {
            format!("all nodes of {recipe} should get this edit together, and may not work with each other")
        });
        for effect in losses.chain(splits) {
            by_effect.entry(effect).or_default().push(node.clone());
        }
    }
    let question = |(effect, nodes): (String, Vec<NodeName>)| {
        let name = format!("of the excluded {}", fold(&nodes));
        ResourceChange::new(ResourceVerb::Update, ResourceKind::Configuration, name, effect)
            .with_risk(Risk::INTERRUPTS_WORK)
    };
    prepared.warnings.extend(warnings);
    prepared.with_changes(by_effect.into_iter().map(question).collect::<Vec<_>>())
}
