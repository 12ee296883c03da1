//! Renders the two templates of a recipe's `survey`.

use std::collections::BTreeMap;
use std::sync::Arc;

use muster_doc::Diagnostic;
use muster_doc::template::{Value, to_value};
use muster_recipe::System;
use muster_types::NodeName;

use super::variables::WithName;
use crate::compile::context::{Scope, noting};
use crate::compile::{Compiled, HookKind, Members};

/// The survey of one recipe.
#[derive(Debug, Clone, Copy)]
pub struct Survey<'a> {
    pub(crate) file: &'a Compiled,
    pub(crate) recipe: &'a str,
}

/// What the template `decide` learns about a node.
#[derive(Debug)]
pub struct SurveyedNode {
    pub(crate) name: NodeName,
    pub(crate) provider: String,
    pub(crate) system: Option<System>,
    /// Whether its machine has had a configuration of this cluster.
    pub(crate) is_configured: bool,
    /// Whether the file asks for another machine than the one that it has.
    pub(crate) is_outdated: bool,
    /// Empty if it has no machine yet, or has not answered.
    pub(crate) said: BTreeMap<String, String>,
}

impl Survey<'_> {
    /// The script for a node.
    pub(crate) fn ask(&self, node: &NodeName, members: &Members) -> Result<String, Vec<Diagnostic>> {
        self.render(HookKind::SurveyAsk, node, members, &[])
    }

    /// The lines with values and findings, rendered with the variables of `node`.
    pub(crate) fn decide(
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

#[cfg(test)]
mod tests {
    use muster_provider::Factory;
    use muster_provider::fake::{FakeCloud, FakeFactory};

    use super::*;
    use crate::compile::{Options, Source, compile};

    /// The decisions of `nfs` for clients in a cloud. Each is `new`, or has a machine that is `off` or says this key.
    fn decisions_of_nfs(clients: &[&str]) -> Vec<String> {
        let text = format!(
            "cluster: lab\nprovider: fake\ngroups: {{ files: {{ recipe: nfs/server }}, web: {{ recipe: nfs/client, count: {} }} }}",
            clients.len()
        );
        let source = Source { path: "cluster.yaml".to_owned(), text: text.into(), folder: "/nonexistent".into() };
        let factories: [Arc<dyn Factory>; 1] = [Arc::new(FakeFactory::new(&FakeCloud::new()))];
        let options =
            Options { provider: None, image: None, name: None, agent: None, profiles: &[], factories: &factories };
        let file = compile(source, &options).unwrap_or_else(|rejected| panic!("{:?}", rejected.diagnostics));

        let answer = |(state, number): (&&str, u32)| SurveyedNode {
            name: NodeName::new(format!("web-{number}")).unwrap(),
            provider: "fake".to_owned(),
            system: None,
            is_configured: *state != "new",
            is_outdated: false,
            said: match *state {
                "new" | "off" => BTreeMap::new(),
                key => [(key.to_owned(), "yes".to_owned())].into(),
            },
        };
        let answers: Vec<SurveyedNode> = clients.iter().zip(1..).map(answer).collect();
        let (members, _) = file.trial_members();
        let text = Survey { file: &file, recipe: "nfs" }.decide(&answers[0].name, &members, &answers).unwrap();
        let lines = text.lines().map(str::trim).filter(|line| !line.is_empty());
        lines.map(|line| line.split(':').next().unwrap_or(line).to_owned()).collect()
    }

    #[test]
    fn none_of_several_clients_of_nfs_gets_sftp_without_a_question() {
        let accepts = "* set accepts_sftp yes";
        let cases: [(&[&str], &[&str]); 7] = [
            (&["new"], &[]),
            (&["new", "new"], &["web-1 set needs_nfs yes", "web-2 set needs_nfs yes"]),
            (&["has_answered", "off"], &["web-1 set needs_nfs yes"]),
            (&["has_answered", "lacks_nfs"], &["web-2 interrupts_work", accepts]),
            (&["shares_by_sftp"], &[]),
            (&["shares_by_sftp", "new"], &["web-1 interrupts_work", "web-2 interrupts_work", accepts]),
            (&["shares_by_sftp", "off", "new"], &[accepts]),
        ];
        for (clients, expected) in cases {
            assert_eq!(decisions_of_nfs(clients), expected, "{clients:?}");
        }
    }
}
