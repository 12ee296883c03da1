//! Asks all machines of a recipe before a plan, and lets the recipe decide values from their answers. Changes nothing.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::{StreamExt as _, stream};
use muster_plan::Policy;
use muster_provider::IDENTIFIED_TAG;
use muster_recipe::System;
use muster_sys::SEARCH_PATH;
use muster_types::NodeName;
use muster_types::host_facts::{self, Examined, HostFacts as _};
use muster_types::shell::quote;

use crate::EngineError;
use crate::agents::link::Agents;
use crate::agents::script::{Access, NodeScript};
use crate::compile::{DesiredNode, Members, Survey, Surveyed, SurveyedNode};
use crate::config::EngineConfig;
use crate::desired_state::DesiredState;
use crate::inspect::facts::{Reports, members};
use crate::inspect::foreign_data::host_of;
use crate::inspect::made_from::is_as_wanted;
use crate::planning::change_rules::finding::{Finding, Subject};

const TIMEOUT: Duration = Duration::from_mins(1);
/// Follows a complete answer, and is followed by the machine's system.
const END: &str = "end of the answer of ";

pub(crate) struct Surveyor<'a> {
    pub(crate) config: &'a EngineConfig,
    pub(crate) policy: &'a Policy,
    pub(crate) reports: Reports<'a>,
    pub(crate) agents: &'a Agents,
}

#[derive(Default)]
pub(crate) struct Decisions {
    pub(crate) values: BTreeMap<NodeName, Surveyed>,
    pub(crate) findings: Vec<(NodeName, Finding)>,
}

impl Surveyor<'_> {
    pub(crate) async fn run(&self, file: &dyn DesiredState, desired: &[DesiredNode]) -> Result<Decisions, EngineError> {
        let mut decisions = Decisions::default();
        let recipes: BTreeSet<&String> = desired.iter().flat_map(|node| &node.recipes.surveys).collect();
        for recipe in recipes {
            let Some(survey) = file.survey(recipe) else { continue };
            let members = members(desired, self.reports, &BTreeSet::new());
            let nodes: Vec<_> = desired.iter().filter(|node| node.recipes.surveys.contains(recipe)).collect();
            let work: Vec<_> = nodes.iter().map(|node| self.ask(survey, node, &members)).collect();
            let answers: Vec<_> = stream::iter(work).buffered(self.config.concurrency_max).collect().await;
            let answers = answers.into_iter().collect::<Result<Vec<_>, _>>()?;

            let first = &nodes[0].name;
            let text = survey.decide(first, &members, &answers);
            let text = text.map_err(|diagnostics| EngineError::Render { node: first.clone(), diagnostics })?;
            decisions.read(recipe, &text, &nodes);
        }
        Ok(decisions)
    }

    /// Asks the machine that the node will have, if that exists.
    async fn ask(
        &self,
        survey: Survey<'_>,
        node: &DesiredNode,
        members: &Members,
    ) -> Result<SurveyedNode, EngineError> {
        let name = &node.name;
        let machine = self.reports.observation.machine(name);
        let record = self.reports.observation.records.get(name).filter(|_| machine.is_some());
        let is_outdated = record.is_some_and(|record| !is_as_wanted(node, machine, &record.machine_hash));
        let may_leave = !self.policy.spare && self.policy.asks_for(name);
        let record =
            record.filter(|it| !is_outdated || !may_leave || it.keep && !self.policy.allow_destroy.contains(name));
        let is_configured = record.is_some_and(|record| record.document_hash.is_some());

        let script = survey.ask(name, members);
        let script = script.map_err(|diagnostics| EngineError::Render { node: name.clone(), diagnostics })?;
        let script = format!(
            r#"PATH={SEARCH_PATH} sh -ec {} </dev/null && echo "{END}" && {{ {}; }}"#,
            quote(&muster_cloudinit::host::script(&script)),
            host_facts::script()
        );
        let has_agent = record.is_some() && self.reports.replies.get(name).is_some_and(Result::is_ok);
        let needs_login = !is_configured || machine.is_some_and(|machine| machine.tags.contains_key(IDENTIFIED_TAG));
        let access = if has_agent {
            self.agents.get(name).map(|link| Access::Agent(&**link))
        } else {
            let hosts = self.config.providers.existing_hosts().filter(|_| needs_login && self.policy.asks_for(name));
            hosts.zip(host_of(node)).map(|(hosts, host)| Access::Login(hosts, host))
        };
        let answer = match access {
            Some(access) => NodeScript::new(&script, TIMEOUT).stdout(access).await.unwrap_or_default(),
            None => String::new(),
        };
        let (lines, facts) = answer.rsplit_once(END).unwrap_or_default();

        let said = lines.lines().filter_map(|line| line.split_once(' '));
        let system = System::of_fact(&Examined::parse(facts).system())
            .or_else(|| System::of_fact(&record?.facts.as_ref()?.os))
            .or_else(|| System::of_image(node.image.as_deref()?));
        Ok(SurveyedNode {
            name: name.clone(),
            provider: node.provider.clone(),
            system,
            is_configured,
            is_outdated,
            said: said.map(|(key, text)| (key.to_owned(), text.trim().to_owned())).collect(),
        })
    }
}

impl Decisions {
    /// Each line begins with a node or `*`, and continues with `set NAME VALUE` or with an answer of a check.
    fn read(&mut self, recipe: &str, text: &str, nodes: &[&DesiredNode]) {
        let subject = Subject::Check(recipe.to_owned());
        for node in nodes {
            self.values.entry(node.name.clone()).or_default();
        }

        for line in text.lines().map(str::trim).filter(|line| !line.is_empty()) {
            let (target, rest) = line.split_once(' ').unwrap_or_default();
            let targets: Vec<_> = nodes.iter().filter(|node| target == "*" || node.name.as_str() == target).collect();
            if targets.is_empty() {
                let finding = subject.unknown(&format!("a line of its survey names no node: {line}"));
                self.findings.push((nodes[0].name.clone(), finding));
            }
            for node in targets {
                match rest.strip_prefix("set ").map(|pair| pair.split_once(' ')) {
                    Some(Some((name, value))) => {
                        let values = self.values.entry(node.name.clone()).or_default();
                        values.insert(format!("{recipe}/{name}"), value.to_owned());
                    }
                    // Templates see an empty text for a value that is not set.
                    Some(None) => {}
                    None => self.findings.push((node.name.clone(), subject.answer(rest))),
                }
            }
        }
    }
}
