//! `muster file import occopus`: written files, output and errors. Creates no nodes.

use std::path::Path;

use muster_testkit::scenarios;

use super::new_sandbox;

fn set(name: &str) -> String {
    let sets = Path::new(env!("CARGO_MANIFEST_DIR")).join("../core/occopus/tests/files");
    sets.join(name).to_string_lossy().into_owned()
}

scenarios! {
    "import.scenarios.md":
    what_cannot_be_imported_is_reported_with_its_place_and_nothing_is_written,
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
