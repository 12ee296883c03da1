//! Named values and features of recipes, and what a node does when they leave.

use muster_testkit::{Sandbox, program, require_nodes};

use super::checks::assert_up_fails;

const FEATURE: &str = r#"
vars: { mode: { type: text, default: plain } }
let:
  is_public: "{{ vars.mode == 'public' and provider == 'local' }}"
  unused: "{{ fail('nothing uses this value') }}"
cloud_init: { runcmd: ["echo ports {{ group.ports | join(' ') }}"] }
features:
  web:
    when: is_public
    packages: [web-package]
    files: { /etc/web-file: { source: text } }
    units: { web-unit: }
    ports: [8123]
    without_login: [{ port: 8123, what: all pages }]
    on_remove: web-removal
"#;

const LEAVING: &str = r#"
vars: { report: { type: bool, default: false } }
let:
  peers: "{{ members(group.name) | map(attribute='name') | list }}"
  line: "{{ let.peers | join(' ') }}"
files: { "/etc/{{ cluster }}": { template: text } }
cloud_init: { users: [{ name: clerk }], runcmd: ["true"] }
features:
  report:
    when: report
    files: { /etc/report: { template: text } }
    on_remove: cat /etc/report >> /srv/last-report
"#;

fn sandbox_with(recipe: &str) -> Sandbox {
    let sandbox = Sandbox::new(program!());
    sandbox.write("recipes/app/recipe.yaml", recipe);
    sandbox.write("recipes/app/text", "{{ let.line }}\n");
    sandbox
}

fn describe(sandbox: &Sandbox, settings: &str) {
    sandbox.write("cluster.yaml", &format!("cluster: shop\ngroups: {{ a: {{ {settings} }} }}\n"));
}

fn apply(sandbox: &Sandbox, settings: &str) {
    describe(sandbox, settings);
    sandbox.muster(&["up", "--yes"]).success();
}

fn shell(sandbox: &Sandbox, script: &str) -> String {
    sandbox.muster(&["exec", "a-1", "--", "sh", "-ec", script]).success().stdout
}

/// The kept items of a recipe, or those of the group itself.
fn kept(sandbox: &Sandbox, recipe: Option<&str>) -> Vec<String> {
    let status = sandbox.muster(&["status", "--json"]).success().json();
    let own = status["kept"].as_array().into_iter().flatten().filter(|kept| kept["recipe"].as_str() == recipe);
    own.map(|kept| kept["item"].as_str().unwrap().to_owned()).collect()
}

#[test]
fn a_unit_that_the_image_has_already_waits_for_its_configuration() {
    require_nodes();
    let recipe = "units: { systemd-user-sessions: }\ncloud_init: { runcmd: [test -e /srv/corrected] }\n";
    let sandbox = sandbox_with(recipe).with_images();
    describe(&sandbox, "recipe: app, image: debian-12");
    assert_up_fails(&sandbox, "runcmd[0]");
    let state = || {
        shell(&sandbox, "systemctl restart systemd-user-sessions; systemctl show -P ActiveState systemd-user-sessions")
    };
    assert_eq!(state(), "inactive\n");

    shell(&sandbox, "touch /srv/corrected");
    sandbox.muster(&["up", "--yes"]).success();
    assert_eq!(state(), "active\n");
}

#[test]
fn one_condition_switches_all_parts_of_a_feature() {
    require_nodes();
    let sandbox = sandbox_with(FEATURE);
    for (mode, is_on) in [("public", true), ("plain", false)] {
        describe(&sandbox, &format!("recipe: app, image: debian-12, vars: {{ mode: {mode} }}"));
        let document = sandbox.muster(&["file", "render", "--node", "a-1"]).success().stdout;
        for part in ["web-package", "web-file", "web-unit", "web-removal", "ports 8123"] {
            assert_eq!(document.contains(part), is_on, "{part}: {document}");
        }
        let plan = sandbox.muster(&["plan", "--json"]).success().json();
        assert_eq!(plan["open_ports"][0]["port"] == 8123, is_on, "{plan}");
    }

    // The unit would fail its health check on a node without systemd.
    apply(&sandbox, "recipe: app");
}

#[test]
fn a_named_value_cannot_pass_a_secret_to_a_check() {
    let sandbox =
        sandbox_with("secrets: { key: }\nlet: { key: '{{ secrets.key }}' }\nhealth: { command: 'x {{ let.key }}' }");
    describe(&sandbox, "recipe: app");
    let refused = sandbox.muster(&["validate"]).exits(65);
    assert!(refused.stderr.contains("`let.key` cannot be computed"), "{refused}");
}

#[test]
fn a_feature_runs_its_script_when_it_leaves_and_kept_items_name_their_recipe() {
    require_nodes();
    let sandbox = sandbox_with(LEAVING);
    apply(&sandbox, "recipe: app, count: 2, vars: { report: true }");
    apply(&sandbox, "recipe: app, count: 2, cloud_init: { users: [{ name: anna }] }");
    assert_eq!(shell(&sandbox, "test ! -e /etc/report; echo edited > /etc/shop; cat /srv/last-report"), "a-1 a-2\n");

    apply(&sandbox, "count: 2");
    let of_recipe = kept(&sandbox, Some("app"));
    assert!(of_recipe[0].starts_with("command:"), "{of_recipe:?}");
    assert_eq!(of_recipe[1..], ["file:/etc/shop", "home:/home/clerk", "user:clerk"]);
    assert_eq!(kept(&sandbox, None), ["home:/home/anna", "user:anna"]);

    sandbox.muster(&["node", "kept", "forget", "@a", &of_recipe[0]]).success();
    sandbox.muster(&["node", "kept", "rm", "@a", "recipe:app", "--yes"]).success();
    assert_eq!(kept(&sandbox, Some("app")), ["home:/home/clerk", "user:clerk"]);
}

#[test]
fn only_the_files_that_its_data_needs_outlast_a_recipe() {
    require_nodes();
    let sandbox = sandbox_with(
        "keep: true
files:
  '/etc/app/{{ cluster }}.key': { source: text, mode: '0600' }
  /etc/app/password: { source: text, mode: '0600', needed_by_data: false }
  /etc/app/layout: { source: text, needed_by_data: true }
  /etc/app/settings: { source: text }",
    );
    apply(&sandbox, "recipe: app");
    apply(&sandbox, "count: 1");
    assert_eq!(shell(&sandbox, "ls /etc/app"), "layout\nshop.key\n");
}

/// Sandbox nodes cannot have volumes, so the test writes what a volume leaves on its node.
#[test]
fn a_volume_is_listed_on_its_node_after_its_exports_have_left() {
    require_nodes();
    let sandbox = sandbox_with("{}");
    apply(&sandbox, "files: { /etc/exports.d/muster-scans.exports: '#', /etc/exports.d/muster-other.exports: '#' }");
    shell(&sandbox, "echo /dev/scans/data /scans auto noauto >> /etc/fstab");
    apply(&sandbox, "count: 1");
    assert_eq!(kept(&sandbox, None), ["volume:scans"]);
    shell(&sandbox, "test ! -e /etc/exports.d/muster-scans.exports; grep scans /etc/fstab");
}
