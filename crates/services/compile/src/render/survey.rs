//! Renders the two templates of a recipe's `survey`.

use std::collections::BTreeMap;
use std::sync::Arc;

use muster_doc::Diagnostic;
use muster_doc::template::{Value, to_value};
use muster_recipe::System;
use muster_types::NodeName;

use super::variables::WithName;
use crate::context::{Scope, noting};
use crate::{Compiled, HookKind, Members};

/// The survey of one recipe.
#[derive(Debug, Clone, Copy)]
pub struct Survey<'a> {
    pub file: &'a Compiled,
    pub recipe: &'a str,
}

/// What the template `decide` learns about a node.
#[derive(Debug)]
pub struct SurveyedNode {
    pub name: NodeName,
    pub provider: String,
    pub system: Option<System>,
    /// Whether its machine has had a configuration of this cluster.
    pub is_configured: bool,
    /// Whether the file asks for another machine than the one that it has.
    pub is_outdated: bool,
    /// Empty if it has no machine yet, or has not answered.
    pub said: BTreeMap<String, String>,
}

impl Survey<'_> {
    /// The script for a node.
    pub fn ask(&self, node: &NodeName, members: &Members) -> Result<String, Vec<Diagnostic>> {
        self.render(HookKind::SurveyAsk, node, members, &[])
    }

    /// The lines with values and findings, rendered with the variables of `node`.
    pub fn decide(
        &self,
        node: &NodeName,
        members: &Members,
        answers: &[SurveyedNode],
    ) -> Result<String, Vec<Diagnostic>> {
        self.render(HookKind::SurveyDecide, node, members, answers)
    }

    fn render(
        &self,
        kind: HookKind,
        name: &NodeName,
        members: &Members,
        answers: &[SurveyedNode],
    ) -> Result<String, Vec<Diagnostic>> {
        let file = self.file;
        let view = file.view(members);
        let found = view.node(name.as_str()).and_then(|node| {
            let group = file.groups.get(&node.group)?;
            let is_own = |at: usize| group.recipes[at].origin.as_ref().is_some_and(|it| it.recipe == self.recipe);
            let hook = group.hooks.iter().find(|hook| hook.kind == kind && is_own(hook.recipe))?;
            Some((hook, file.scope(Arc::clone(node), group, hook.recipe, &view).without_secrets()))
        });
        let Some((hook, scope)) = found else { return Ok(String::new()) };

        let answers = answers.iter().filter_map(|answer| answer.value(&scope)).collect();
        let scope = Value::from_object(WithName { scope: Value::from_object(scope), name: "answers", value: answers });
        // A survey comes before the machines, so it cannot wait for their addresses.
        let (text, _) = noting(|| file.templates.render(&hook.command, &scope, &file.sources));
        Ok(text?.as_str().unwrap_or_default().to_owned())
    }
}

impl SurveyedNode {
    fn value(&self, scope: &Scope) -> Option<Value> {
        let systems = &scope.origin.as_ref()?.systems;
        let listed = self.system.as_ref().filter(|system| systems.supported.lists(system));
        let system = listed.and_then(|system| systems.values_for(Some(system)));
        let said = self.said.iter().map(|(key, text)| (key.as_str(), Value::from(text.as_str())));
        Some(Value::from_pairs([
            ("node", Value::from_dyn_object(Arc::clone(scope.view.node(self.name.as_str())?))),
            ("provider", Value::from(self.provider.as_str())),
            ("system", system.map_or(Value::from(()), to_value)),
            ("is_configured", Value::from(self.is_configured)),
            ("is_outdated", Value::from(self.is_outdated)),
            ("said", Value::from_pairs(said)),
        ]))
    }
}
