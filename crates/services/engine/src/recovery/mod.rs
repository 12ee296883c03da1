//! Recovers what only a lost state knew from the configurations on the nodes: generated secrets, ids of machines, and which
//! commands of recipes have run.

mod alignment;
pub mod missed;

use std::collections::{BTreeMap, BTreeSet};

use muster_cloudinit::Document;
use muster_pki::{PkiError, RecipeAuthority, SecretForm, Secrets, pem_blocks};
use muster_store::NodeRecord;
use muster_types::{NodeName, Phase, Redacted};

use crate::agents::script::{NodeScript, Output};
use crate::compile::{Compiled, DesiredNode, Member, Members, NodeValues};
use crate::providers::token::new_token;
use crate::{Engine, EngineError, stored};
use alignment::{Texts, align};

/// The configuration that each node has applied last.
type Applied = BTreeMap<NodeName, Document>;
/// Secrets by their names, which contain `/`, and ids of machines by the names of their nodes.
type Values = BTreeMap<String, String>;

#[derive(Debug, Default)]
pub struct Recovered {
    pub secrets: BTreeMap<String, Redacted<String>>,
    /// Secrets that nodes may use, but that cannot be read from their configurations.
    pub lost: BTreeSet<String>,
    /// Certificate authorities among `secrets` that have a new key, since nodes never had the old one.
    pub succeeded: BTreeSet<String>,
    pub machines: BTreeMap<NodeName, String>,
}

/// Searches the configurations for the generated secrets in `missing`, and for the ids of machines.
pub fn recover_values(
    compiled: &mut Compiled,
    known: &Secrets,
    missing: &BTreeSet<String>,
    members: &Members,
    applied: &Applied,
) -> Result<Recovered, PkiError> {
    let mut shapes = compiled.wanted_secrets().clone();
    shapes.retain(|name, _| missing.contains(name));
    let mut probes: Values = members.0.keys().map(|node| (node.to_string(), new_token().to_string())).collect();
    for (name, shape) in &shapes {
        probes.insert(name.clone(), shape.generate()?.expose().clone());
    }
    let mut on_nodes = Texts::default();
    for (node, document) in applied {
        on_nodes.add(node, document);
    }
    let mut render = |values: &Values| render(compiled, known, values, members, applied);
    let (probed, is_complete) = render(&probes);
    let (mut values, mut whole) = read_lines(&probes, &probed, &on_nodes);
    let mut recovered = Recovered::default();
    for (name, shape) in &shapes {
        if let Some(value) = read_key(shape.form, &probes[name], &probed, &on_nodes) {
            values.insert(name.clone(), value);
            whole.insert(name.clone());
            recovered.succeeded.extend((shape.form == SecretForm::Authority).then(|| name.clone()));
        }
    }
    let (rendered, _) = render(&values);
    let (rendered, on_nodes) = (rendered.lines(), on_nodes.lines());
    for (name, shape) in &shapes {
        // Nodes may use only a part of a secret, or none. Then all lines that depend on it must be as they have them.
        let mut other = values.clone();
        other.insert(name.clone(), shape.generate()?.expose().clone());
        let is_right = whole.contains(name)
            || (is_complete && rendered.difference(&render(&other).0.lines()).all(|line| on_nodes.contains(line)));
        if is_right && shape.misfit(&values[name]).is_none() {
            recovered.secrets.insert(name.clone(), Redacted::new(values[name].clone()));
        } else {
            recovered.lost.insert(name.clone());
        }
    }
    recovered.machines = members.0.keys().map(|node| (node.clone(), values[node.as_str()].clone())).collect();
    compiled.give_secrets(known.clone());
    Ok(recovered)
}

/// Also returns whether all nodes could be rendered.
fn render(
    compiled: &mut Compiled,
    known: &Secrets,
    values: &Values,
    members: &Members,
    applied: &Applied,
) -> (Texts, bool) {
    let mut secrets = known.clone();
    let generated = values.iter().filter(|(name, _)| name.contains('/'));
    secrets.extend(generated.map(|(name, value)| (name.clone(), Redacted::new(value.clone()))));
    compiled.give_secrets(secrets);
    let with_id = |(node, member): (&NodeName, &Member)| {
        let mut member = member.clone();
        member.values.known.insert(NodeValues::MACHINE.to_owned(), Redacted::new(values[node.as_str()].clone()));
        member.values.placeholder = Some(String::new());
        (node.clone(), member)
    };
    let members = Members(members.0.iter().map(with_id).collect());
    let (mut texts, mut is_complete) = (Texts::default(), true);
    for node in applied.keys() {
        match compiled.render(node, &members) {
            Ok(rendered) => texts.add(node, &rendered.document),
            Err(_) => is_complete = false,
        }
    }
    (texts, is_complete)
}

/// Replaces the bytes of the probes by those that the nodes agree on. Also returns the names of the values that were found whole.
fn read_lines(probes: &Values, probed: &Texts, on_nodes: &Texts) -> (Values, BTreeSet<String>) {
    let single = probes.iter().filter(|(_, probe)| probe.lines().count() == 1);
    let single = single.map(|(name, probe)| (name.as_str(), probe.as_str())).collect();
    let (mut values, mut whole) = (probes.clone(), BTreeSet::new());
    for (name, found) in align(&single, probed, on_nodes) {
        let bytes = found.iter().zip(probes[name].bytes()).map(|(found, probe)| only(found.clone()).unwrap_or(probe));
        if let Ok(value) = String::from_utf8(bytes.collect()) {
            values.insert(name.to_owned(), value);
            whole.extend(found.iter().all(|bytes| bytes.len() == 1).then(|| name.to_owned()));
        }
    }
    (values, whole)
}

/// Reads a key or an authority from the files that contain only one.
fn read_key(form: SecretForm, probe: &str, probed: &Texts, on_nodes: &Texts) -> Option<String> {
    let label = match form {
        SecretForm::SshKey => "OPENSSH PRIVATE KEY",
        SecretForm::Authority => "CERTIFICATE",
        _ => return None,
    };
    let files = probed.pairs(on_nodes).filter(|(probed, _)| pem_blocks(probed, label) == pem_blocks(probe, label));
    let found = only(files.map(|(_, applied)| pem_blocks(applied, label).join("\n")).collect())?;
    let all: Vec<&str> = on_nodes.0.values().map(String::as_str).collect();
    (!found.is_empty())
        .then(|| if form == SecretForm::SshKey { found } else { RecipeAuthority::succeeding(probe, &found, &all) })
}

fn only<T: Ord>(mut set: BTreeSet<T>) -> Option<T> {
    set.pop_first().filter(|_| set.is_empty())
}

impl Engine {
    /// Completes the records that `adopt` has made, and recovers the secrets in `missing`.
    pub async fn recover(
        &self,
        compiled: &mut Compiled,
        known: &Secrets,
        missing: &BTreeSet<String>,
        applied: &Applied,
    ) -> Result<Recovered, EngineError> {
        let cluster = compiled.spec.name.value.clone();
        let hold = self.hold(&cluster).await?;
        let mut records =
            self.config.store.nodes(&cluster).await.map_err(EngineError::store("read the cluster's nodes"))?;
        let desired = compiled.desired(&BTreeMap::new(), &BTreeMap::new());
        for record in records.iter_mut().filter(|record| record.document.is_none() && record.phase == Phase::Ready) {
            if let (Some(node), Some(document)) =
                (desired.iter().find(|node| node.name == record.name), applied.get(&record.name))
            {
                self.recover_results(record, node, document).await;
            }
        }
        let member = |record: &NodeRecord| {
            let NodeRecord { name, group, addresses, facts, .. } = record.clone();
            (name, Member { group, addresses, facts, values: NodeValues::of_record(record) })
        };
        let members = Members(records.iter().map(member).collect());
        let recovered = recover_values(compiled, known, missing, &members, applied)
            .map_err(|source| EngineError::Identity { source: Box::new(source) })?;
        for mut record in
            records.into_iter().filter(|record| record.document.is_none() && record.document_hash.is_some())
        {
            let Some(document) = applied.get(&record.name) else { continue };
            record.document = Some(stored::text_of(document));
            let machine = Redacted::new(recovered.machines[&record.name].clone());
            record.values.entry(NodeValues::MACHINE.to_owned()).or_insert(machine);
            self.config.store.put_node(&record, hold.check()?).await.map_err(EngineError::store("record a node"))?;
        }
        Ok(recovered)
    }

    /// Commands that run once count as done on a configured node, since a second run may destroy data. A value that cannot be
    /// published now is left to the next `up`.
    async fn recover_results(&self, record: &mut NodeRecord, node: &DesiredNode, document: &Document) {
        for task in node.recipes.tasks.iter().filter(|task| document.has_path(&task.path)) {
            if task.once {
                record.values.insert(task.key.clone(), Redacted::new(String::new()));
            } else if let Some(address) = record.addresses.first() {
                let link = self.config.links.node(&record.name, *address);
                if let Ok(Output { code: 0, stdout, .. }) =
                    NodeScript::new(&task.path, task.timeout).output(&*link).await
                {
                    record.values.insert(task.key.clone(), Redacted::new(stdout.trim_end().to_owned()));
                }
            }
        }
        if node.recipes.has_join_hook {
            record.values.insert(NodeValues::JOINED.to_owned(), Redacted::new(String::new()));
        }
    }
}
