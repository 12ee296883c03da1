//! The scenario `backup` passes a recipe whose data returns, and fails others.

use std::time::Duration;

use muster_testkit::{PATIENCE, Sandbox, program, require_nodes, scenarios, wait_for};

const RECIPE: &str = include_str!("ledger.yaml");
const LOAD: &str = r#"cp "$MUSTER_BACKUP_FOLDER/rows" /srv/ledger"#;
const TEST: [&str; 5] = ["recipe", "test", "ledger", "--only=backup", "--json"];

scenarios! {
    "backup_scenario.scenarios.md":
    a_test_that_any_restore_would_pass_is_refused,
}

#[test]
#[ignore = "soak recipes"]
fn data_must_return_to_new_machines_and_replace_newer_data() {
    require_nodes();
    let sandbox = Sandbox::new(program!()).with_images();
    let failure = |load: &str| {
        sandbox.write("recipes/ledger/recipe.yaml", &RECIPE.replace(LOAD, load));
        let report = sandbox.start(&TEST).wait_within(Duration::from_mins(20)).json();
        assert_eq!(report["scenarios"][1]["scenario"], "backup", "{report}");
        report["scenarios"][1]["failure"].as_str().map(|text| text.lines().next().unwrap().to_owned())
    };

    assert_eq!(failure(LOAD), None);
    assert_eq!(failure("exit 0").unwrap(), "this failed on book-1: grep -x stored /srv/ledger/rows");
    let appends = r#"cat "$MUSTER_BACKUP_FOLDER/rows" >> /srv/ledger/rows"#;
    assert_eq!(failure(appends).unwrap(), "this failed on book-1: ! grep -x later /srv/ledger/rows");
    assert_eq!(sandbox.muster(&["ls", "--json"]).success().json()["clusters"].to_string(), "[]");
}

#[test]
#[ignore = "soak recipes"]
fn a_machine_with_backups_is_deleted_only_on_request() {
    require_nodes();
    let sandbox = Sandbox::new(program!()).with_images();
    let file = "cluster: lab\nsecrets: { vault: 'command:echo a-long-password' }\n\
                backup: { to: 'node://store-1/srv/backups', password: vault }\n\
                groups: { wiki: { image: debian-12, data: { pages: { paths: /srv/wiki } } }, store: { image: debian-12 } }\n";
    sandbox.write("cluster.yaml", file);
    sandbox.start(&["up", "--yes"]).wait_within(Duration::from_mins(20)).success();

    for (line, text) in [
        ("up --yes --replace store-1", "--allow-destroy=store-1"),
        ("up --yes --replace store-1 --allow-destroy store-1 --restore wiki-1", "would be deleted"),
        ("down --yes", "--delete-backups"),
    ] {
        let output = sandbox.muster(&line.split(' ').collect::<Vec<_>>());
        assert!(output.code != 0 && output.to_string().contains(text), "{output}");
    }
    assert!(sandbox.muster(&["down", "--dry-run"]).success().stdout.contains("node://store-1/srv/backups/lab/wiki"));

    sandbox.write("cluster.yaml", &format!("{file}expires: 20s\n"));
    sandbox.muster(&["up", "--yes"]).success();
    wait_for("the expiry", PATIENCE, || {
        sandbox.muster(&["status", "--json"]).stdout.contains("stays because it has protected data").then_some(())
    });
    sandbox.muster(&["extend", "--forever"]).success();
    sandbox.muster(&["start"]).success();
    sandbox.muster(&["exec", "store-1", "--", "test", "-e", "/srv/backups/lab/wiki/config"]).success();
    sandbox.muster(&["down", "--yes", "--delete-backups"]).success();
}

/// A cluster file cannot name the file of a built-in recipe.
#[test]
fn the_example_dumps_postgresql_as_the_recipe_does() {
    let read = |path: &str| fs_err::read_to_string(format!("{}/../../{path}", env!("CARGO_MANIFEST_DIR"))).unwrap();
    assert_eq!(read("examples/intranet/postgresql-dump.sh"), read("recipes/galaxy/postgresql-dump.sh"));
}
