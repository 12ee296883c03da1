//! Tests that the generated secrets of built-in recipes can be read from the configurations of their nodes.

use std::collections::{BTreeMap, BTreeSet};

use muster_cloudinit::Document;
use muster_engine::compile::{Compiled, Members, NodeValues};
use muster_engine::recover_values;
use muster_pki::Secrets;
use muster_types::NodeName;

use super::common::{compiled, members};

const GROUPS: [&str; 9] = [
    "db: { recipe: galera, count: 3 }",
    "broker: { recipe: rabbitmq/node, count: 2 }",
    "a: { recipe: nfs/server }, b: { recipe: nfs/client }",
    "a: { recipe: cqueue/master }, b: { recipe: cqueue/worker }",
    "a: { recipe: kubernetes/control, vars: { folder: /opt/k } }, b: { recipe: kubernetes/worker, vars: { folder: /opt/k } }",
    "a: { recipe: registry/server }, b: { recipe: registry/client }",
    "a: { recipe: spark/master }, b: { recipe: spark/worker }",
    "a: { recipe: galaxy/server }, b: { recipe: galaxy/worker }",
    "a: { recipe: slurm/head }, b: { recipe: slurm/compute }",
];

fn documents(compiled: &Compiled, members: &Members) -> BTreeMap<NodeName, Document> {
    let document = |node| compiled.render(node, members).expect("it renders").document;
    members.0.keys().map(|node| (node.clone(), document(node))).collect()
}

#[test]
fn nodes_keep_every_line_with_the_recovered_secrets() {
    for groups in GROUPS {
        let mut compiled = compiled(&format!("{{ cluster: lost, groups: {{ {groups} }} }}"));
        let mut members = members(&compiled);
        for node in members.0.keys().cloned().collect::<Vec<_>>() {
            super::relations::join(&mut members, node.as_str(), 1);
            members.0.entry(node).and_modify(|member| member.values = NodeValues::placeholders("value"));
        }
        let shapes = compiled.wanted_secrets().clone();
        compiled.give_secrets(shapes.iter().map(|(name, shape)| (name.clone(), shape.generate().unwrap())).collect());
        let before = documents(&compiled, &members);
        let missing = shapes.into_keys().collect();
        let recovered = recover_values(&mut compiled, &Secrets::default(), &missing, &members, &before).unwrap();
        assert_eq!(recovered.lost, BTreeSet::new(), "{groups}");
        compiled.give_secrets(recovered.secrets.into_iter().collect());
        for (node, after) in documents(&compiled, &members) {
            // The certificate of a new CA is added to the old one.
            let missing = before[&node].text().lines().find(|line| !after.text().contains(line));
            assert_eq!(missing, None, "{groups}");
            assert!(after == before[&node] || !recovered.succeeded.is_empty(), "{groups}");
        }
    }
}
