//! A cluster that keeps a value in place of the default of its recipe.

use serde_json::{Value, json};

use crate::lab::{Lab, assert_says};

const GROUP: &str = "hosts: [a1], recipe: app";

/// Writes a recipe that puts its variable `mode` into /etc/mode.
pub(crate) fn write_recipe(lab: &Lab, default: &str) {
    let recipe = format!(
        "vars: {{ mode: {{ type: text, default: {default} }} }}\nfiles: {{ /etc/mode: {{ template: mode.j2 }} }}"
    );
    lab.sandbox.write("recipes/app/recipe.yaml", &recipe);
    lab.sandbox.write("recipes/app/mode.j2", "{{ vars.mode }}\n");
}

/// Changes the default from `old` to `new`, and records the former one for version 1, as a migration does.
pub(crate) fn change_default(lab: &Lab) {
    let documents = lab.sandbox.documents().cluster(&"lab".parse().unwrap());
    for name in ["versions/1", "made-from/version"] {
        let mut stored: Value = documents.json(name).unwrap().unwrap();
        stored["kept_defaults"] = json!({ "app/mode": "old" });
        documents.put_json(name, &stored).unwrap();
    }
    write_recipe(lab, "new");
}

fn older_cluster() -> Lab {
    let lab = Lab::new(1);
    write_recipe(&lab, "old");
    lab.describe(GROUP);
    lab.muster("up").success();
    change_default(&lab);
    assert_says(&lab.muster("up").success(), &["lab keeps `app/mode: old`"]);
    assert_eq!(mode(&lab), "old\n");
    lab
}

fn mode(lab: &Lab) -> String {
    lab.hosts.run("a1", "cat /etc/mode")
}

fn kept(lab: &Lab) -> Value {
    lab.muster("plan --json").success().json()["kept_defaults"].clone()
}

#[test]
fn a_value_stands_until_the_file_names_another_and_returns_with_its_version() {
    let lab = older_cluster();
    assert_eq!(kept(&lab), json!({ "app/mode": "old" }));
    assert_says(&lab.muster("file render").success(), &["kept-defaults.json"]);
    lab.muster("plan --saved --detailed-exitcode").success();

    // An edit that is reverted ends nothing.
    lab.describe(&format!("{GROUP}, vars: {{ mode: new }}, health: {{ command: grep old /etc/mode, timeout: 1s }}"));
    assert_ne!(lab.muster("up").code, 0);
    lab.describe(GROUP);
    assert_eq!(kept(&lab), json!({ "app/mode": "old" }));

    lab.describe(&format!("{GROUP}, vars: {{ mode: new }}"));
    lab.muster("up").success();
    lab.describe(GROUP);
    lab.muster("plan --detailed-exitcode").success();
    assert_eq!(kept(&lab), Value::Null);
    assert_eq!(lab.hosts.run("a1", "cat /etc/mode; test ! -e /etc/muster/kept-defaults.json"), "new\n");

    lab.muster("rollback 2 --yes").success();
    assert_eq!(mode(&lab), "old\n");
}

#[test]
fn a_new_state_gets_the_value_from_the_host() {
    let lab = older_cluster();
    lab.sandbox.use_state_home("second");
    lab.muster("state adopt --file cluster.yaml --yes").success();
    assert_eq!(kept(&lab), json!({ "app/mode": "old" }));
    lab.muster("up --yes").success();
    assert_eq!(mode(&lab), "old\n");
}

#[test]
fn a_changed_result_of_a_template_asks_and_never_repeats_a_command() {
    let lab = Lab::new(1);
    let describe = |in_file: &str, in_command: &str| {
        let json = |options| format!("{{{{ dict(b=1, a=2) | to_json({options}) }}}}");
        let (file, command) = (json(in_file), json(in_command));
        lab.describe(&format!(
            "hosts: [a1], files: {{ /etc/mode: '{file}' }}, cloud_init: {{ runcmd: ['echo {command} >>/runs'] }}"
        ));
    };
    let sorted = "sort_keys=true";
    describe(sorted, sorted);
    lab.muster("up").success();
    // As a migration does.
    let documents = lab.sandbox.documents().cluster(&"lab".parse().unwrap());
    for name in ["versions/1", "made-from/version"] {
        let mut stored: Value = documents.json(name).unwrap().unwrap();
        stored["kept_defaults"] = json!({ "ansible_results": "false" });
        documents.put_json(name, &stored).unwrap();
    }

    describe(sorted, "");
    assert_says(&lab.muster("up --yes").exits(1), &["a template now has Ansible's result", "run runcmd[0] again"]);
    describe("", sorted);
    assert_says(&lab.muster("up").exits(64), &["Ansible's result, which changes write_files[/etc/mode]", "--yes"]);
    assert_eq!(mode(&lab), r#"{"a": 2, "b": 1}"#);
    lab.muster("up --yes").success();
    assert_eq!(lab.hosts.run("a1", "cat /etc/mode; wc -l </runs"), "{\"b\": 1, \"a\": 2}1\n");
    lab.muster("plan --detailed-exitcode").success();
}
