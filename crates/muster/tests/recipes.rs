//! Recipes and cluster files of users in the whole program, with their secrets.

#![expect(clippy::unwrap_used, reason = "a test that cannot go on has failed")]

#[path = "recipes/administration.rs"]
mod administration;
#[path = "recipes/backup_scenario.rs"]
mod backup_scenario;
#[path = "recipes/catalogue.rs"]
mod catalogue;
#[path = "recipes/changes.rs"]
mod changes;
#[path = "recipes/checks.rs"]
mod checks;
#[path = "recipes/cluster_files.rs"]
mod cluster_files;
#[path = "recipes/data.rs"]
mod data;
#[path = "recipes/features.rs"]
mod features;
#[path = "recipes/inventories.rs"]
mod inventories;
#[path = "recipes/operation.rs"]
mod operation;
#[path = "recipes/playbooks.rs"]
mod playbooks;
#[path = "recipes/protection.rs"]
mod protection;
#[path = "recipes/rollouts.rs"]
mod rollouts;
#[path = "recipes/site.rs"]
mod site;
#[path = "recipes/systems.rs"]
mod systems;
#[path = "recipes/tools.rs"]
mod tools;

use muster_testkit::{Sandbox, program, require_nodes, scenarios};
use serde_json::Value;

const CLUSTER: &str = include_str!("recipes/vault.yaml");

fn prepared_sandbox() -> Sandbox {
    let sandbox = Sandbox::new(program!());
    sandbox.write("recipes/vault/recipe.yaml", include_str!("recipes/vault/recipe.yaml"));
    sandbox.write("recipes/vault/key.j2", include_str!("recipes/vault/key.j2"));
    sandbox.write("cluster.yaml", CLUSTER);
    sandbox
}

/// The secret as stored on disk.
fn secret(sandbox: &Sandbox) -> String {
    let text = sandbox.documents().text("clusters/vault/pki/secrets.json").unwrap().unwrap();
    let stored: Value = serde_json::from_str(&text).unwrap();
    stored["secrets"]["vault/key"].as_str().unwrap().to_owned()
}

scenarios! {
    "recipes.scenarios.md":
    a_file_that_commands_are_meant_to_change_gets_no_warning,
    recipes_are_listed_and_shown,
    a_wrong_variable_is_shown_where_it_stands_and_nothing_is_made,
}

#[test]
fn a_secret_is_made_once_reaches_the_nodes_and_shows_nowhere() {
    require_nodes();
    let sandbox = prepared_sandbox();
    let planned = sandbox.muster(&["plan", "--json"]).success();
    assert!(sandbox.documents().at("clusters").is_empty().unwrap(), "a plan creates nothing");
    let up = sandbox.muster(&["up", "--jsonl"]).success();
    let key = secret(&sandbox);
    assert_eq!(key.len(), 33);
    let seen = sandbox.muster(&["exec", "*", "--", "cat", "/etc/vault/key"]).success().stdout;
    assert_eq!(seen.matches(&format!("{key} hush")).count(), 3, "{seen}");
    let again = sandbox.muster(&["up", "--json"]).success();
    assert!(again.json()["nodes"].as_array().unwrap().iter().all(|node| node["changed"] == 0), "{again}");
    assert_eq!(secret(&sandbox), key);
    // Another variable: the reload runs once more, and the secret stays the same.
    let before = sandbox.muster(&["exec", "head-1", "--", "cat", "/etc/vault/taken"]).success().stdout;
    sandbox.write("cluster.yaml", &format!("{CLUSTER}vars: {{ motto: quiet }}\n"));
    let plan = sandbox.muster(&["plan"]).success();
    let changed = sandbox.muster(&["up", "--jsonl", "--verbose"]).success();
    let after = sandbox.muster(&["exec", "head-1", "--", "cat", "/etc/vault/taken"]).success().stdout;
    assert_eq!((before.lines().count(), after.lines().count()), (1, 2));
    assert_eq!(secret(&sandbox), key);
    let render = sandbox.muster(&["file", "render"]).success();
    assert!(render.stdout.contains("<secret vault/key> quiet"), "{render}");
    let status = sandbox.muster(&["status", "--json"]).success();
    let events = sandbox.muster(&["logs"]).success();
    let logs = sandbox.muster(&["logs", "head-1"]).success();
    let recipe = sandbox.muster(&["recipe", "show", "vault", "--json"]).success();
    for said in [&planned, &up, &again, &plan, &changed, &render, &status, &events, &logs, &recipe] {
        assert!(!said.stdout.contains(&key) && !said.stderr.contains(&key), "{said}");
    }
    // Secrets in the output of commands are redacted.
    assert!(up.stdout.contains("<secret> hush") && logs.stdout.contains("<secret> quiet"), "{up}\n{logs}");
    // Another node is added: the others keep their configuration, and `render` includes it.
    let scaled = sandbox.muster(&["scale", "guest=3", "--json"]).success();
    assert_eq!(scaled.json()["nodes"].as_array().unwrap().len(), 4, "{scaled}");
    let seen = sandbox.muster(&["exec", "guest-3", "--", "cat", "/etc/vault/key"]).success().stdout;
    assert!(seen.contains(&key), "{seen}");
    assert!(
        sandbox.muster(&["file", "render", "--node", "guest-3"]).success().stdout.contains("<secret vault/key> quiet")
    );
    assert!(sandbox.muster(&["file", "render", "--show-secrets", "--node", "head-1"]).success().stdout.contains(&key));
    sandbox.muster(&["down", "--yes"]).success();
    assert!(sandbox.documents().at("clusters").is_empty().unwrap(), "the secret is gone with the cluster");
}
