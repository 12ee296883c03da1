//! `muster file import occopus`: written files, output and errors. Creates no nodes.

use std::path::Path;

use super::new_sandbox;

fn set(name: &str) -> String {
    let sets = Path::new(env!("CARGO_MANIFEST_DIR")).join("../core/occopus/tests/files");
    sets.join(name).to_string_lossy().into_owned()
}

#[test]
fn a_set_becomes_a_cluster_file_that_asks_for_the_same() {
    let sandbox = new_sandbox();
    let from = set("slurm-cluster");
    let done = sandbox.muster(&["import", "occopus", &from, "--provider", "local"]).success();
    assert!(done.stdout.contains("wrote cluster.yaml") && done.stdout.contains(": 3 nodes"), "{done}");
    sandbox.muster(&["validate"]).success();
    // Both files produce the same documents.
    let documents = |file: &str, provider: &[&str]| {
        let args = [&["file", "render", "--json", "--any-address", "192.0.2.1,10.0.0.1", file], provider].concat();
        let nodes = sandbox.muster(&args).success().json()["nodes"].clone();
        let nodes = nodes.as_array().expect("nodes").iter();
        nodes.map(|node| (node["name"].to_string(), node["document"].to_string())).collect::<Vec<_>>()
    };
    let infra = format!("{from}/infra-slurm-cluster.yaml");
    let original = documents(&infra, &["--provider", "local"]);
    assert_eq!(documents("cluster.yaml", &[]), original);
    assert!(original.iter().all(|(_, document)| document.contains("prune: true")), "{original:?}");
    // Existing files are not overwritten.
    let refused = sandbox.muster(&["import", "occopus", &from, "--provider", "local"]).exits(64);
    assert!(refused.stderr.contains("already exists") && refused.stderr.contains("-o FILE"), "{refused}");
    let again =
        sandbox.muster(&["import", "occopus", &from, "--provider", "local", "-o", "two/c.yaml", "--json"]).success();
    assert_eq!(again.json()["files"].as_array().map(Vec::len), Some(3), "{again}");
    let shown = sandbox.muster(&["import", "occopus", &infra, "--provider", "local", "-o", "-"]).success().stdout;
    assert!(shown.starts_with("cluster: slurm-cluster\n") && shown.contains("{{ vars.storage }}"), "{shown}");
}

#[test]
fn what_cannot_be_imported_is_reported_with_its_place_and_nothing_is_written() {
    let sandbox = new_sandbox();
    sandbox.write("infra.yaml", "infra_name: demo\nuser_id: me\nnodes: [ { name: a, type: t } ]\n");
    sandbox.write(
        "nodes.yaml",
        "'node_def:t':\n  - resource: { type: ec2, endpoint: e, regionname: r, image_id: i, instance_type: s }\n    contextualisation: { type: \
         cloudinit, context_template: { a: \"{{ ibget('node.find_one', name='a').node_id }}\" } }\n",
    );
    let from = ["import", "occopus", "infra.yaml", "--provider", "local"];
    // First without node definitions, then with a template that cannot be converted.
    let missing = sandbox.muster(&from).exits(65);
    assert!(missing.stderr.contains("--node-definitions FILE"), "{missing}");
    let refused = sandbox.muster(&[&from[..], &["--node-definitions", "nodes.yaml"]].concat()).exits(65);
    assert!(refused.stderr.contains("M0720") && refused.stderr.contains("`ibget`"), "{refused}");
    let none = sandbox.muster(&["import", "occopus", &set(""), "--provider", "local"]).exits(64);
    assert!(none.stderr.contains("no infrastructure description"), "{none}");
    assert!(!sandbox.work().join("cluster.yaml").exists() && !sandbox.work().join("cloud-init").exists());
}
