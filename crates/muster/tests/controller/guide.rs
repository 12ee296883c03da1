//! Pages whose commands need nothing but sandbox nodes and a controller: every command does what the page says.

use muster_testkit::{Sandbox, guide, require_nodes};

use crate::new_sandbox;

/// Runs all commands of a page, and returns their number.
fn follow(page: &str, sandbox: &Sandbox) -> usize {
    let page = fs_err::read_to_string(format!("{}/../../{page}", env!("CARGO_MANIFEST_DIR"))).unwrap();
    // The program that cargo would build and run is the one under test.
    let page = page.replace("cargo muster", "muster");
    // The README shows the answers of its nodes in order, while they arrive in any.
    let page = page.replace("head -1 /etc/hello\n", "head -1 /etc/hello | sort\n");
    guide::run_to_end(sandbox, &page);
    guide::blocks(&page).iter().filter(|block| matches!(block.info[..], ["sh"] | ["sh", "until"])).count()
}

/// Copies files of the folder `examples`.
fn with_examples(paths: &[(&str, &str)]) -> Sandbox {
    let sandbox = new_sandbox();
    for (path, copy) in paths {
        let text = fs_err::read_to_string(format!("{}/../../examples/{path}", env!("CARGO_MANIFEST_DIR"))).unwrap();
        sandbox.write(copy, &text);
    }
    sandbox
}

#[test]
fn the_commands_of_the_readme_work() {
    require_nodes();
    let sandbox = with_examples(&[("quickstart.yaml", "examples/quickstart.yaml")]);
    assert!(follow("README.md", &sandbox) > 0);
}

#[test]
fn the_commands_of_the_first_cluster_work() {
    require_nodes();
    assert!(follow("docs/getting-started/first-cluster.md", &new_sandbox()) > 2);
}

#[test]
fn the_commands_of_the_guide_to_the_controller_work() {
    require_nodes();
    assert!(follow("docs/guides/controller.md", &new_sandbox()) > 5);
}

#[test]
fn the_commands_of_the_guide_to_changes_work() {
    require_nodes();
    assert!(follow("docs/guides/changes.md", &new_sandbox()) > 2);
}

#[test]
fn the_commands_of_the_guide_for_teams_work() {
    require_nodes();
    assert!(follow("docs/guides/teams.md", &new_sandbox()) > 4);
}

#[test]
fn the_commands_of_the_guide_to_the_api_work() {
    require_nodes();
    assert!(follow("docs/guides/api.md", &new_sandbox()) > 2);
}

#[test]
fn the_commands_of_the_guide_to_cluster_files_work() {
    assert!(follow("docs/guides/cluster-files.md", &new_sandbox()) > 2);
}

#[test]
fn the_commands_of_the_guide_to_tasks_work() {
    require_nodes();
    assert!(follow("docs/guides/tasks.md", &new_sandbox()) > 2);
}

#[test]
fn the_commands_of_the_guide_to_sweeps_work() {
    let temporary = tempfile::tempdir().unwrap();
    let sandbox = new_sandbox().with_variable("TMPDIR", temporary.path().display().to_string());
    assert!(follow("docs/guides/sweeps.md", &sandbox) > 2);
}

#[test]
fn the_commands_of_the_guide_to_membership_work() {
    require_nodes();
    assert!(follow("docs/guides/members.md", &new_sandbox()) > 4);
}

#[test]
fn the_commands_of_the_guide_to_troubleshooting_work() {
    require_nodes();
    assert!(follow("docs/guides/trouble.md", &new_sandbox()) > 4);
}

#[test]
fn the_commands_of_the_guide_to_occopus_work() {
    require_nodes();
    let files = ["infra-ping.yaml", "nodes/node_definitions.yaml", "nodes/cloud_init_ping_sender.yaml"];
    let files = files.map(|file| (format!("occopus/ping/{file}"), format!("ping/{file}")));
    let files = files.each_ref().map(|(path, copy)| (path.as_str(), copy.as_str()));
    assert!(follow("docs/guides/occopus.md", &with_examples(&files)) > 5);
}
