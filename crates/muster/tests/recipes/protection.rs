//! A machine with data stays protected whatever the file says later, until `keep: false` ends that.

use muster_testkit::{Sandbox, program, require_nodes};

const STORE: &str = "{ data: { rows: { paths: /srv/rows } }, cloud_init: { runcmd: [mkdir /srv/rows] } }";
const WITH_FILE: &str = "data: { rows: { paths: /srv/rows } }\nfiles: { /etc/store: { source: settings } }\n";

fn sandbox_with(recipe: &str) -> Sandbox {
    require_nodes();
    let sandbox = Sandbox::new(program!());
    sandbox.write("recipes/store/recipe.yaml", recipe);
    sandbox.write("recipes/store/settings", "");
    sandbox
}

fn cluster_with_rows(recipe: &str) -> Sandbox {
    let sandbox = sandbox_with(recipe);
    apply(&sandbox, "recipe: store");
    sandbox.muster(&["exec", "db-1", "--", "sh", "-c", "mkdir -p /srv/rows; touch /srv/rows/1"]).success();
    sandbox
}

fn describe(sandbox: &Sandbox, settings: &str) {
    sandbox.write("cluster.yaml", &format!("cluster: kept\ngroups: {{ db: {{ {settings} }} }}\n"));
}

fn apply(sandbox: &Sandbox, settings: &str) {
    describe(sandbox, settings);
    sandbox.muster(&["up", "--yes"]).success();
}

fn has_rows(sandbox: &Sandbox) -> bool {
    sandbox.muster(&["exec", "db-1", "--", "find", "/srv"]).success().stdout.contains("/srv/rows/1")
}

fn status(sandbox: &Sandbox) -> String {
    sandbox.muster(&["status"]).success().to_string()
}

#[test]
fn no_command_deletes_the_data_of_a_removed_recipe_unless_its_node_is_named() {
    let sandbox = cluster_with_rows(STORE);
    sandbox.write("recipes/cache/recipe.yaml", "keep: false\n");
    for settings in ["count: 0..1", "recipe: cache", "count: 0..1"] {
        apply(&sandbox, settings);
    }
    assert!(status(&sandbox).contains("it holds store/rows"), "{}", status(&sandbox));

    for command in
        ["node replace db-1 --yes", "node rm db-1 --yes", "scale db=0 --yes", "scale db=0 --yes --allow-destroy=1"]
    {
        let refused = sandbox.muster(&command.split(' ').collect::<Vec<_>>()).exits(64);
        assert!(refused.stderr.contains("--allow-destroy=db-1"), "{refused}");
    }
    describe(&sandbox, "on_failure: replace, health: { command: 'false', timeout: 1s }");
    sandbox.muster(&["up", "--yes"]).exits(1);
    assert!(has_rows(&sandbox));

    describe(&sandbox, "count: 1");
    sandbox.muster(&["up", "--yes", "--replace", "db-1", "--allow-destroy=db-1"]).success();
    assert!(!has_rows(&sandbox));
    // The new machine holds nothing.
    sandbox.muster(&["node", "replace", "db-1", "--yes"]).success();
}

fn lose_state(sandbox: &Sandbox) {
    for entry in fs_err::read_dir(sandbox.state()).unwrap().map(Result::unwrap) {
        if entry.file_name().to_string_lossy().starts_with("muster.db") {
            fs_err::remove_file(entry.path()).unwrap();
        }
    }
}

fn lose_state_and_adopt(sandbox: &Sandbox) {
    lose_state(sandbox);
    sandbox.muster(&["state", "adopt", "--file", "cluster.yaml", "--yes"]).success();
}

#[test]
fn an_adopted_machine_is_protected_before_its_first_up() {
    let sandbox = cluster_with_rows(STORE);
    lose_state_and_adopt(&sandbox);
    apply(&sandbox, "count: 1");
    assert!(has_rows(&sandbox));
}

#[test]
fn an_adopted_machine_is_protected_unless_its_agent_denies_it() {
    let sandbox = cluster_with_rows("keep: false\n");
    let replace = || sandbox.muster(&["node", "replace", "db-1", "--yes", "--no-drain"]);
    lose_state_and_adopt(&sandbox);
    replace().success();

    sandbox.muster(&["stop"]).success();
    lose_state_and_adopt(&sandbox);
    assert!(replace().exits(64).stderr.contains("--allow-destroy=db-1"));
}

#[test]
fn the_undo_of_a_kept_command_needs_the_name_of_a_protected_node() {
    let sandbox =
        cluster_with_rows(&STORE.replace("mkdir /srv/rows", "{ command: mkdir /srv/rows, undo: rm -r /srv/rows }"));
    apply(&sandbox, "cloud_init: { muster: { prune: true } }");
    let list = sandbox.muster(&["node", "kept", "ls", "db-1", "--json"]).success().json();
    let item = list["kept"][0]["item"].as_str().unwrap();

    sandbox.muster(&["node", "kept", "rm", "db-1", item, "--yes"]).exits(64);
    assert!(has_rows(&sandbox));
    sandbox.muster(&["node", "kept", "rm", "db-1", item, "--yes", "--allow-destroy=db-1"]).success();
    assert!(!has_rows(&sandbox));
}

#[test]
fn up_after_a_lost_state_takes_the_protection_from_the_agent() {
    let sandbox = cluster_with_rows(WITH_FILE);
    lose_state(&sandbox);
    sandbox.write("cluster.yaml", "cluster: kept\ngroups: { web: }\n");
    assert!(sandbox.muster(&["up", "--yes"]).exits(64).stderr.contains("--allow-destroy=db-1"));

    apply(&sandbox, "count: 1");
    sandbox.muster(&["node", "replace", "db-1", "--yes"]).exits(64);
    assert!(has_rows(&sandbox));
}

#[test]
fn a_rollback_does_not_take_an_adopted_machine_for_a_new_one() {
    let sandbox = cluster_with_rows("keep: false\n");
    describe(&sandbox, "on_failure: rollback, cloud_init: { runcmd: ['false'] }");
    lose_state_and_adopt(&sandbox);
    sandbox.muster(&["up", "--yes"]).exits(1);
    assert!(has_rows(&sandbox));
}

#[test]
fn keep_false_ends_the_protection_in_a_plan_of_its_own() {
    let sandbox = cluster_with_rows(STORE);
    describe(&sandbox, "keep: false");
    sandbox.muster(&["node", "replace", "db-1", "--yes"]).exits(64);
    let plan = sandbox.muster(&["plan", "--detailed-exitcode"]).exits(2);
    assert!(plan.stdout.contains("remove data protection on db-1"), "{plan}");

    sandbox.muster(&["up", "--yes"]).success();
    assert!(has_rows(&sandbox));
    assert!(!status(&sandbox).contains("protected"));

    // The command of the recipe has left the file, which costs no machine.
    apply(&sandbox, "count: 1");
    assert!(has_rows(&sandbox));
    sandbox.muster(&["node", "replace", "db-1", "--yes"]).success();
    assert!(!has_rows(&sandbox));
}

#[test]
fn a_recipe_returns_to_its_unique_data_but_not_to_copies_that_may_differ() {
    for (kind, needs_name) in [("unique", "[]"), ("replicated", r#"["db-1"]"#)] {
        let sandbox = cluster_with_rows(&WITH_FILE.replace("paths", &format!("kind: {kind}, paths")));
        apply(&sandbox, "count: 1");

        describe(&sandbox, "recipe: store");
        let plan = sandbox.muster(&["plan", "--json"]).success().json();
        assert_eq!(plan["consent"]["allow_destroy"].to_string(), needs_name, "{kind}");
    }
}

#[test]
fn a_recipe_returns_to_unprotected_data_unless_another_has_stored_data_since() {
    let needs_name = |sandbox: &Sandbox, settings: &str| {
        describe(sandbox, settings);
        sandbox.muster(&["plan", "--json"]).success().json()["consent"]["allow_destroy"].to_string()
    };
    for (kind, settings) in [("disposable", "cloud_init: { muster: { prune: true } }"), ("unique", "keep: false")] {
        let sandbox = cluster_with_rows(&WITH_FILE.replace("paths", &format!("kind: {kind}, paths")));
        apply(&sandbox, settings);
        apply(&sandbox, "count: 1");
        assert!(!status(&sandbox).contains("protected"), "{kind}");
        apply(&sandbox, "recipe: store, keep: false");
        assert!(has_rows(&sandbox), "{kind}");

        sandbox.write("recipes/other/recipe.yaml", "data: { rows: { paths: /srv/rows/other } }");
        apply(&sandbox, "recipe: other, keep: false");
        assert_eq!(needs_name(&sandbox, "recipe: store"), r#"["db-1"]"#, "{kind}");
    }
}

#[test]
fn a_recipe_with_data_passes_the_scenario_remove() {
    let test = "test:
  cluster: { groups: { db: { recipe: store } } }
  write: { on: db-1, command: touch /srv/rows }
  verify: { on: db-1, command: test -e /srv/rows }
";
    sandbox_with(&format!("{WITH_FILE}{test}")).muster(&["recipe", "test", "store", "--only=remove"]).success();
}

#[test]
fn no_failure_policy_deletes_a_protected_machine_that_was_never_ready() {
    let sandbox =
        sandbox_with("{ data: { rows: { paths: /srv/rows } }, cloud_init: { runcmd: [mkdir /srv/rows, 'false'] } }");
    describe(&sandbox, "recipe: store");
    sandbox.muster(&["up"]).exits(1);
    sandbox.muster(&["exec", "db-1", "--", "touch", "/srv/rows/1"]).success();
    for policy in ["replace", "rollback"] {
        describe(&sandbox, &format!("recipe: store, on_failure: {policy}"));
        sandbox.muster(&["up", "--yes"]).exits(1);
        assert!(has_rows(&sandbox), "{policy}");
    }
}

#[test]
fn neither_an_undo_nor_a_lost_state_ends_the_data_of_a_removed_recipe() {
    let sandbox =
        cluster_with_rows(&STORE.replace("mkdir /srv/rows", "{ command: mkdir /srv/rows, undo: rm -r /srv/rows }"));
    apply(&sandbox, "cloud_init: { muster: { prune: true } }");
    lose_state_and_adopt(&sandbox);
    sandbox.muster(&["node", "replace", "db-1", "--yes"]).exits(64);
    assert!(has_rows(&sandbox));
}

#[test]
fn warnings_about_the_file_are_printed_with_json_too() {
    let sandbox = sandbox_with(STORE);
    describe(&sandbox, "vars: { password: ~ }, files: { /etc/login: 'password={{ vars.password }}' }");
    let plan = sandbox.muster(&["plan", "--json"]).success();
    assert!(plan.stderr.contains("None"), "{plan}");
}
