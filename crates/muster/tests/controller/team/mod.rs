//! What a team relies on: commands that are the same through a controller, backups, and databases as they are set up.

use muster_testkit::{Postgres, Sandbox, free_port, guide, require_nodes};

use crate::new_sandbox;

fn run(sandbox: &Sandbox, variables: &str, name: &str) {
    let script =
        guide::scripts(&["recipes/site/functions", "controller/team/functions", &format!("controller/team/{name}")]);
    guide::run_script(sandbox, &format!("tests={}/tests\n{variables}\n{script}", env!("CARGO_MANIFEST_DIR")));
}

fn run_with_database(name: &str) {
    let postgres = Postgres::start();
    run(&postgres.configure(new_sandbox()), &format!("{}free_port={}", postgres.for_script(), free_port()), name);
}

#[test]
fn secrets_and_credentials_without_a_controller() {
    require_nodes();
    run(&new_sandbox(), "is_remote=false", "secrets");
}

#[test]
fn secrets_and_credentials_through_a_controller() {
    require_nodes();
    run(&new_sandbox(), "is_remote=true", "secrets");
}

#[test]
#[ignore = "soak long"]
fn a_database_is_used_where_psql_can_use_it() {
    require_nodes();
    run_with_database("servers");
}

#[test]
#[ignore = "soak long"]
fn another_controller_manages_a_cluster_or_says_that_it_cannot() {
    run_with_database("elsewhere");
}

#[test]
fn health_warns_when_no_agent_of_a_cluster_answers() {
    require_nodes();
    run(&new_sandbox(), "", "silent");
}
