//! The scenarios `edit`, `remove` and `upgrade` pass sound recipes, and name the faults of others.

use muster_testkit::{Sandbox, program, require_nodes};
use serde_json::{Value, json};

const SETTINGS: &str = r#"{% if vars.mode == "lossy" %}{{ fail("it would lose rows; keep the mode") }}{% endif %}
{{ vars.mode }}
"#;

/// This recipe has only keys of earlier releases.
const SOUND: &str = r"
vars: { mode: { type: text, default: safe } }
files: { /etc/shop: { template: settings } }
cloud_init: { runcmd: [mkdir -p /srv/shop] }
test:
  cluster: { groups: { shop: { recipe: shop, vars: { mode: plain } } } }
  write: { on: shop-1, command: touch /srv/shop/rows }
  verify: { on: shop-1, command: test -e /srv/shop/rows }
";

const EDITS: &str = r"
  work_start: { on: shop-1, command: mkdir /run/job }
  work_verify: { on: shop-1, command: rmdir /run/job }
  edits:
    - vars: { mode: fast }
      interrupts: true
      verify: { on: shop-1, command: grep -x fast /etc/shop }
      undone: { on: shop-1, command: grep -x plain /etc/shop }
    - { vars: { mode: lossy }, refused: it would lose rows }
";

/// Its reload ends the work, and starts a listener that nothing stops.
const FAULTY: &str = r#"
vars: { mode: { type: text, default: "7001" } }
files: { /etc/shop: { template: settings } }
reload:
  - name: listen
    files: [/etc/shop]
    command: |
      rm -f /run/job
      perl -MIO::Socket::INET -e '$port = IO::Socket::INET->new(LocalPort => {{ vars.mode }}, Listen => 1);
        fork or sleep' >/dev/null 2>&1
test:
  cluster: { groups: { shop: { recipe: shop, cloud_init: { muster: { prune: false } } } } }
  work_start: { on: shop-1, command: touch /run/job }
  work_verify: { on: shop-1, command: rm /run/job, timeout: 1s }
  edits:
    - { vars: { mode: "7002" }, interrupts: true, verify: { on: shop-1, command: grep 7009 /etc/shop, timeout: 1s } }
    - { name: same, vars: { mode: "7001" } }
    - { name: accepted, vars: { mode: "7003" }, refused: it would lose rows }
"#;

/// It leaves two listeners behind, and declares only one of them.
const IGNORING: &str = r"
files: { /etc/shop: { source: settings } }
without_login: [{ port: 7001, what: the catalogue }]
reload:
  - name: listen
    files: [/etc/shop]
    command: |
      perl -MIO::Socket::INET -e '@ports = map { IO::Socket::INET->new(LocalPort => $_, Listen => 1) } 7001, 7002;
        fork or sleep' >/dev/null 2>&1
test:
  cluster: { groups: { shop: { recipe: shop } } }
  ignore: [tcp/7001, tcp/7002, tcp/7003]
";

const CHANGES: [&str; 6] = ["recipe", "test", "shop", "--only=edit,remove,upgrade", "--from=old", "--json"];

fn sandbox_with(current: &str, earlier: &str) -> Sandbox {
    require_nodes();
    let sandbox = Sandbox::new(program!());
    for (folder, recipe) in [("recipes/shop", current), ("old", earlier)] {
        sandbox.write(&format!("{folder}/recipe.yaml"), recipe);
        sandbox.write(&format!("{folder}/settings"), SETTINGS);
    }
    sandbox
}

fn scenarios(report: &Value) -> Vec<&str> {
    report["scenarios"].as_array().unwrap().iter().map(|result| result["scenario"].as_str().unwrap()).collect()
}

fn findings(report: &Value) -> Vec<String> {
    let all = report["scenarios"].as_array().unwrap().iter().flat_map(|result| result["findings"].as_array().unwrap());
    let describe = |finding: &Value| {
        let fields: Vec<&str> = ["step", "code", "subject"].iter().filter_map(|key| finding[key].as_str()).collect();
        fields.join(": ")
    };
    all.map(describe).collect()
}

#[test]
fn a_sound_recipe_passes_also_with_an_expected_refusal() {
    let earlier = SOUND.replace("template: settings", "source: settings");
    let sandbox = sandbox_with(&format!("{SOUND}{EDITS}"), &earlier);

    let report = sandbox.muster(&CHANGES).success().json();
    assert_eq!(scenarios(&report), ["create", "edit", "remove", "upgrade"]);
}

#[test]
fn each_scenario_names_what_is_wrong_on_the_nodes() {
    let sandbox = sandbox_with(FAULTY, &FAULTY.replace("7001", "7000"));

    let report = sandbox.muster(&CHANGES).exits(1).json();
    let expected = [
        "set mode: verify_failed",
        "unset mode: port_left: tcp/7002",
        "set same: not_applied",
        "set accepted: not_refused",
        "remove: port_left: tcp/7001",
        "remove: file_left: /etc/shop",
        "upgrade: work_interrupted",
        "upgrade: port_left: tcp/7000",
    ];
    assert_eq!(findings(&report), expected, "{report}");
    assert_eq!(sandbox.muster(&["ls", "--json"]).success().json()["clusters"].to_string(), "[]");
}

#[test]
fn a_recipe_of_the_user_passes_with_warnings_about_what_it_ignores() {
    let sandbox = sandbox_with(IGNORING, IGNORING);

    let output = sandbox.muster(&["recipe", "test", "shop", "--only=remove,upgrade", "--from=old", "--json"]).success();
    assert!(!output.stderr.contains("tcp/7001"), "{output}");
    assert!(output.stderr.contains("shop-1: tcp/7002: it is ignored and still active"), "{output}");
    assert!(output.stderr.contains("tcp/7003: this entry of `ignore` matches nothing"), "{output}");
    assert_eq!(output.json()["unmatched_ignore"], json!(["tcp/7003"]));
}

#[test]
fn an_upgrade_that_costs_the_machine_and_its_data_fails() {
    let current = SOUND.replace("-e /srv/shop/rows", "-e /srv/shop/rows, timeout: 3s");
    let sandbox = sandbox_with(&current, &SOUND.replace("mkdir -p", "mkdir"));

    let report = sandbox.muster(&["recipe", "test", "shop", "--only=upgrade", "--from=old", "--json"]).exits(1).json();
    assert_eq!(findings(&report), ["upgrade: verify_failed", "upgrade: machine_replaced"], "{report}");
}

#[test]
fn an_expected_refusal_needs_a_text() {
    let sandbox = sandbox_with(&format!("{SOUND}{}", EDITS.replace("it would lose rows", "''")), SOUND);
    let refused = sandbox.muster(&["recipe", "test", "shop", "--only=edit"]).exits(65);
    assert!(refused.stderr.contains("any failure"), "{refused}");
}

#[test]
fn a_released_recipe_runs_the_scenarios_that_it_always_ran() {
    let sandbox = sandbox_with(&format!("{SOUND}  loses_data: [shop]\n"), SOUND);

    let report = sandbox.muster(&["recipe", "test", "shop", "--json"]).success().json();
    assert_eq!(scenarios(&report), ["create", "scale", "crash", "replace", "restart", "interrupt"]);

    for (option, hint) in [("--only=edit", "edits:"), ("--only=upgrade", "--from"), ("--from=none", "no recipe.yaml")] {
        let refused = sandbox.muster(&["recipe", "test", "shop", option]).exits(64);
        assert!(refused.stderr.contains(hint), "{refused}");
    }
}
