//! The data that recipes declare: foreign data, protection, and the node that founds replicated data.

use muster_testkit::{Sandbox, program, require_nodes};

const RECIPE: &str = r#"
name: ledger
vars: { folder: { type: text, default: "/srv/the ledger's" } }
data:
  entries: { kind: replicated, paths: "{{ vars.folder }}" }
  keys: { kind: disposable, find: "test ! -e /etc/locked || cat /etc/locked/list" }
one_at_a_time: true
files: { /etc/ledger: { source: settings } }
reload:
  - name: start
    files: [/etc/ledger]
    command: |
      rm -rf "{{ vars.folder }}"; mkdir "{{ vars.folder }}"
      ls /var/lib/muster/data/ledger > "{{ vars.folder }}/origin"
      test ! -e /etc/broken
test:
  cluster: { groups: { book: { recipe: ledger, count: 2 } } }
  foreign_write: { on: book-1, command: "mkdir /etc/locked; echo old > /etc/locked/list" }
  foreign_verify: { on: book-1, command: "test ! -e /etc/ledger" }
"#;
const PLAIN: &str = "cluster: ledger\ngroups: { book: { count: 2 } }\n";

fn prepared_sandbox() -> Sandbox {
    require_nodes();
    let sandbox = Sandbox::new(program!());
    sandbox.write("recipes/ledger/recipe.yaml", RECIPE);
    sandbox.write("recipes/ledger/settings", "");
    sandbox.write("plain.yaml", PLAIN);
    sandbox.write("cluster.yaml", &PLAIN.replace("count", "recipe: ledger, on_failure: replace, count"));
    sandbox
}

fn shell(sandbox: &Sandbox, node: &str, script: &str) -> String {
    sandbox.muster(&["exec", node, "--", "sh", "-ec", script]).success().stdout
}

#[test]
fn foreign_and_unknown_data_stop_the_run_until_their_nodes_are_named() {
    let sandbox = prepared_sandbox();
    sandbox.muster(&["up", "plain.yaml"]).success();
    shell(&sandbox, "@book", "mkdir -p \"/srv/the ledger's/empty\"");
    shell(&sandbox, "book-2", "cd /srv/the*; echo 1998 > old");
    let consent = || sandbox.muster(&["plan", "--json"]).success().json()["consent"]["allow_destroy"].to_string();
    assert_eq!(consent(), r#"["book-2"]"#);
    shell(&sandbox, "book-1", "touch /etc/locked");
    let refused = sandbox.muster(&["up", "--yes", "--allow-destroy=2"]).exits(64).stderr;
    assert!(
        refused.contains("already there: /srv/the ledger's") && refused.contains("its check has failed"),
        "{refused}"
    );
    shell(&sandbox, "@book", "test ! -e /etc/ledger; rm -f /etc/locked");

    // A plan cannot examine a stopped node, so the run does.
    sandbox.muster(&["node", "stop", "book-2", "--yes"]).success();
    assert_eq!(consent(), "[]");
    sandbox.muster(&["up", "--yes", "--allow-destroy=book-2"]).exits(3);
    assert_eq!(shell(&sandbox, "book-2", "cat /srv/the*/old; touch /etc/broken"), "1998\n");

    // What a failed configuration has written is the recipe's own.
    sandbox.write("cluster.yaml", &PLAIN.replace("count", "recipe: ledger, count"));
    sandbox.muster(&["up", "--yes", "--allow-destroy=book-2"]).exits(3);
    shell(&sandbox, "book-2", "rm /etc/broken");
    sandbox.muster(&["up", "--yes"]).success();

    shell(&sandbox, "book-1", "mkdir /srv/archive; touch /srv/archive/1997");
    sandbox.write("cluster.yaml", &PLAIN.replace("count", "recipe: ledger, vars: { folder: /srv/archive }, count"));
    assert_eq!(consent(), r#"["book-1"]"#);
}

#[test]
fn only_the_first_node_of_a_new_group_founds_replicated_data() {
    let sandbox = prepared_sandbox();
    let origin = |node| shell(&sandbox, node, "cat /srv/the*/origin; ls /var/lib/muster/data/ledger");
    sandbox.muster(&["up"]).success();
    assert_eq!(["book-1", "book-2"].map(origin), ["entries.found\n", "entries.join\n"]);
    sandbox.muster(&["node", "replace", "book-1", "--yes"]).exits(64);
    let replace = ["node", "replace", "book-1", "--yes", "--no-drain", "--allow-destroy=book-1"];
    sandbox.muster(&["stop", "--yes"]).success();
    assert!(sandbox.muster(&replace).exits(64).stderr.contains("`muster start` first"));
    sandbox.muster(&["start"]).success();
    sandbox.muster(&replace).success();
    assert_eq!(origin("book-1"), "entries.join\n");
}

#[test]
fn the_test_of_a_recipe_fails_if_foreign_data_is_not_found() {
    let sandbox = prepared_sandbox();
    let report = sandbox.muster(&["recipe", "test", "ledger", "--only=stopped,foreign", "--json"]).success().json();
    assert_eq!(report["scenarios"].as_array().unwrap().len(), 3, "{report}");
    sandbox.write("recipes/ledger/recipe.yaml", &RECIPE.replace("|| cat", "|| true"));
    assert!(
        sandbox.muster(&["recipe", "test", "ledger", "--only=foreign"]).exits(1).stdout.contains("was not refused")
    );
    assert_eq!(sandbox.muster(&["ls", "--json"]).success().json()["clusters"].to_string(), "[]");
}
