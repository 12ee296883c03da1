//! Holds what decides the replacement of a machine to its value in version 0.2 (commit 9ac127e), for each built-in recipe.
//!
//! Never update these values: a recipe that changes one would replace the machines of existing clusters.

use std::collections::BTreeMap;

use muster_api::NodeFacts;
use muster_doc::{SourceMap, Tree};
use muster_engine::compile::{Member, NodeValues};

use super::common::{compiled, members};

const PLAIN: &str = "8dfa8c5effebf1354b13b8c5f49c90586faf577a80a6d903a324d9d01ccceda8";
const WITH_SHARED_HOME: &str = "d0bd592d0babcf38ede8a0662a2e0b39abffa47a5cfade1fb1b27e2a5f3b26f4";
const GISLAB_BOOT: &str = "test ! -x /etc/gislab/bin/gislab-agent || /etc/gislab/bin/gislab-agent boot";

/// The roles in a cluster, its variables, and the hash of its machines.
const CLUSTERS: [(&str, &str, &str); 16] = [
    ("cqueue/master cqueue/worker", "", PLAIN),
    ("dataavenue/server dataavenue/storage", "", PLAIN),
    ("galaxy/server galaxy/worker", "", PLAIN),
    ("galera", "", PLAIN),
    ("gislab/server gislab/client", "", PLAIN),
    ("hello", "", PLAIN),
    ("kubernetes/control kubernetes/worker", "folder: /opt/kubernetes", PLAIN),
    ("monitoring/server monitoring/node", "", PLAIN),
    ("nfs/server nfs/client", "", PLAIN),
    ("rabbitmq/node", "", PLAIN),
    ("registry/server registry/client", "", PLAIN),
    ("registry/mirror registry/mirror-client", "", PLAIN),
    ("slurm/head slurm/compute slurm/login", "", PLAIN),
    ("slurm/head slurm/compute slurm/login", "shared_home: true", WITH_SHARED_HOME),
    ("spark/master spark/worker spark/jupyter", "", PLAIN),
    ("swarm/manager swarm/worker", "", PLAIN),
];

#[test]
fn built_in_recipes_keep_the_machine_hashes_and_boot_commands_of_the_release() {
    for (roles, vars, hash) in CLUSTERS {
        let group = |role: &str| format!("{}: {{ recipe: {role}, image: debian-12 }}", role.replace('/', "-"));
        let groups: Vec<String> = roles.split(' ').map(group).collect();
        let cluster = compiled(&format!("cluster: old\nvars: {{ {vars} }}\ngroups: {{ {} }}\n", groups.join(", ")));
        let nodes = cluster.desired(&BTreeMap::new(), &BTreeMap::new());
        assert_eq!(nodes.len(), groups.len());
        for node in nodes {
            assert_eq!(node.machine_hash, hash, "{}", node.name);
            // Commands that have run replace the machine, too, when they change. Only this recipe had one.
            if roles.starts_with("gislab") {
                let mut joined = members(&cluster);
                for (name, member) in members(&cluster).0.iter() {
                    let values = NodeValues::placeholders("value");
                    joined
                        .0
                        .insert(name.clone(), Member { facts: Some(NodeFacts::default()), values, ..member.clone() });
                }
                let document = cluster.render(&node.name, &joined).unwrap().document.text().to_owned();
                let tree = muster_doc::parse(&mut SourceMap::default(), "document", &document).0.unwrap();
                let commands = tree.get("bootcmd").and_then(Tree::as_seq).unwrap();
                assert_eq!(commands[0].as_str(), Some(GISLAB_BOOT));
            }
        }
    }
}
