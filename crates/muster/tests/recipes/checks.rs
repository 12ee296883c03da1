//! Validators, checks of recipes, irreversible steps, and nodes that change together.

use muster_testkit::{Sandbox, program, require_nodes};

const RECIPE: &str = r#"
vars:
  text: { type: text, default: one }
  schema: { type: number, default: 1, irreversible: it migrates the database }
check: { source: check.sh }
files:
  /etc/app/conf: { template: conf.j2, validate: '! grep invalid "$MUSTER_FILE"' }
reload:
  - { name: app, files: [/etc/app/conf], command: "cat /etc/app/conf >> /srv/loaded; ! grep broken /etc/app/conf" }
"#;

/// Each test decides the answers by a script on the node.
const CHECK: &str = "[ ! -e /srv/answer ] || . /srv/answer\n";

fn sandbox_with(recipe: &str) -> Sandbox {
    let sandbox = Sandbox::new(program!());
    sandbox.write("recipes/app/recipe.yaml", recipe);
    sandbox.write("recipes/app/conf.j2", "{{ vars.text }} {{ vars.schema }}\n");
    sandbox.write("recipes/app/check.sh", CHECK);
    set_vars(&sandbox, "");
    sandbox
}

/// The nodes a-1, a-2 and b-1.
fn cluster_with(recipe: &str) -> Sandbox {
    require_nodes();
    let sandbox = sandbox_with(recipe);
    sandbox.muster(&["up"]).success();
    sandbox
}

fn set_vars(sandbox: &Sandbox, vars: &str) {
    let groups = "{ a: { recipe: app, count: 2 }, b: { recipe: app, needs: [a] } }";
    sandbox.write("cluster.yaml", &format!("cluster: shop\nvars: {{ {vars} }}\ngroups: {groups}\n"));
}

pub(super) fn shell(sandbox: &Sandbox, node: &str, script: &str) -> String {
    sandbox.muster(&["exec", node, "--", "sh", "-ec", script]).success().stdout
}

fn answer(sandbox: &Sandbox, node: &str, script: &str) {
    shell(sandbox, node, &format!("cat > /srv/answer <<'END'\n{script}\nEND"));
}

/// What the node's reloads have loaded, in their order.
fn loaded(sandbox: &Sandbox, node: &str) -> String {
    shell(sandbox, node, "cat /srv/loaded").trim().replace('\n', ", ")
}

#[track_caller]
pub(super) fn assert_up_fails(sandbox: &Sandbox, message: &str) {
    let run = sandbox.muster(&["up", "--yes"]);
    assert!(matches!(run.code, 1 | 3) && run.to_string().contains(message), "{run}");
}

#[test]
fn a_validator_sees_all_new_files_at_their_paths() {
    require_nodes();
    let sandbox = sandbox_with(RECIPE);
    let describe = |included: &str| {
        let main = "/etc/web/main: { content: 'true', validate: 'cat /etc/web/parts/* | sh' }";
        let groups = format!("{{ a: {{ files: {{ {main}, {included} }} }} }}");
        sandbox.write("cluster.yaml", &format!("cluster: shop\ngroups: {groups}\n"));
    };
    describe("/etc/web/parts/a: exit 0");
    sandbox.muster(&["up"]).success();

    // The new part would not be reached if the validator still saw the deleted one.
    describe("/etc/web/parts/b: echo wrong $((6 * 7)); exit 5");
    assert_up_fails(&sandbox, "exit code 5: wrong 42");
    assert_eq!(shell(&sandbox, "a-1", "ls /etc/web/parts; find /run -name 'muster-check.*'"), "a\n");

    describe("/etc/web/parts/b: exit 0");
    sandbox.muster(&["up"]).success();
    assert_eq!(shell(&sandbox, "a-1", "ls /etc/web/parts"), "b\n");
}

#[test]
fn a_check_refuses_or_asks_before_the_first_change() {
    let sandbox = cluster_with(RECIPE);
    set_vars(&sandbox, "text: invalid");
    assert_up_fails(&sandbox, "its validator refuses it");

    set_vars(&sandbox, "text: two");
    answer(&sandbox, "b-1", "echo refuse: $(cat $MUSTER_OLD/vars/text) to $(cat $MUSTER_NEW/files/etc/app/conf)");
    assert_up_fails(&sandbox, "its check refuses: one to two 1");
    answer(&sandbox, "b-1", "exit 7");
    let asked = sandbox.muster(&["up"]).exits(64);
    assert!(asked.to_string().contains("unknown: exit code 7"), "{asked}");

    answer(&sandbox, "b-1", "echo interrupts_work: ends 3 jobs");
    let asked = sandbox.muster(&["up"]).exits(64);
    assert!(asked.to_string().contains("ends 3 jobs"), "{asked}");
    assert_eq!(loaded(&sandbox, "a-1"), "one 1");

    sandbox.muster(&["up", "--yes"]).success();
    assert_eq!(loaded(&sandbox, "b-1"), "one 1, two 1");
}

#[test]
fn a_check_without_a_result_needs_consent_for_protected_data() {
    let sandbox = cluster_with(&format!("{RECIPE}data: {{ rows: {{ paths: /srv/rows }} }}\n"));
    set_vars(&sandbox, "text: two");
    answer(&sandbox, "b-1", "exit 7");
    let refused = sandbox.muster(&["up", "--yes"]);
    assert!(refused.code != 0 && refused.to_string().contains("--allow-destroy"), "{refused}");
    assert_eq!(loaded(&sandbox, "a-1"), "one 1");

    sandbox.muster(&["up", "--yes", "--allow-destroy", "b-1"]).success();
    assert_eq!(loaded(&sandbox, "b-1"), "one 1, two 1");
}

#[test]
fn a_risk_that_grows_after_the_plan_leaves_the_node_ready() {
    let sandbox = cluster_with(RECIPE);
    set_vars(&sandbox, "text: two");
    answer(&sandbox, "a-1", "echo >> /srv/jobs; echo interrupts_work: ends $(wc -l < /srv/jobs) jobs");
    assert_up_fails(&sandbox, "which nobody has approved");
    assert_eq!(shell(&sandbox, "a-1", "cat /etc/app/conf"), "one 1\n");

    set_vars(&sandbox, "");
    sandbox.muster(&["plan", "--detailed-exitcode"]).success();
}

#[test]
fn a_mark_or_a_check_stops_a_revert() {
    let sandbox = cluster_with(RECIPE);
    set_vars(&sandbox, "text: broken");
    assert_up_fails(&sandbox, "reload[app] failed");
    assert_eq!(loaded(&sandbox, "a-1"), "one 1, broken 1, one 1");

    answer(&sandbox, "a-1", "[ $MUSTER_REASON != revert ] || echo loses_data: rows of $(cat $MUSTER_OLD/vars/text)");
    assert_up_fails(&sandbox, "rows of broken");
    assert_eq!(shell(&sandbox, "a-1", "rm /srv/answer; cat /etc/app/conf"), "broken 1\n");
    set_vars(&sandbox, "");
    sandbox.muster(&["up", "--yes"]).success();

    set_vars(&sandbox, "text: broken, schema: 2");
    let plan = sandbox.muster(&["plan"]).success();
    assert!(plan.stdout.contains("it migrates the database (cannot be reverted)"), "{plan}");
    assert_up_fails(&sandbox, "reload[app] failed");
    assert_eq!(shell(&sandbox, "a-1", "cat /etc/app/conf"), "broken 2\n");
    assert_eq!(loaded(&sandbox, "a-2"), "one 1");
}

#[test]
fn files_reach_all_nodes_before_any_reload_and_all_revert() {
    let sandbox = cluster_with(&format!("{RECIPE}together: [text]\nfiles_first: true\n"));
    set_vars(&sandbox, "text: two");
    sandbox.muster(&["up"]).success();
    let written = shell(&sandbox, "b-1", "date -r /etc/app/conf +%s%N");
    let reloaded = shell(&sandbox, "a-1", "date -r /srv/loaded +%s%N");
    assert!(written <= reloaded, "{written} {reloaded}");
    assert_eq!(loaded(&sandbox, "b-1"), "one 1, two 1");

    set_vars(&sandbox, "text: broken");
    assert_up_fails(&sandbox, "reload[app] failed");
    assert_eq!(loaded(&sandbox, "a-2"), "one 1, two 1, broken 1, two 1");
    assert_eq!(shell(&sandbox, "b-1", "cat /etc/app/conf"), "two 1\n");

    // The last node refuses after the plan, and so the first one does not begin.
    set_vars(&sandbox, "text: three");
    answer(&sandbox, "b-1", "echo >> /srv/jobs; echo interrupts_work: ends $(wc -l < /srv/jobs) jobs");
    assert_up_fails(&sandbox, "which nobody has approved");
    assert!(!loaded(&sandbox, "a-1").contains("three"));
    set_vars(&sandbox, "text: two");
    sandbox.muster(&["plan", "--detailed-exitcode"]).success();

    // One check that refuses the way back keeps all nodes together, also those that have failed.
    set_vars(&sandbox, "text: broken");
    answer(&sandbox, "b-1", "[ $MUSTER_REASON != revert ] || echo refuse: no way back");
    assert_up_fails(&sandbox, "no way back");
    for node in ["a-1", "a-2", "b-1"] {
        assert_eq!(shell(&sandbox, node, "cat /etc/app/conf"), "broken 1\n");
    }
}

#[test]
fn a_survey_decides_for_all_nodes_and_remembers_those_that_are_off() {
    require_nodes();
    let recipe = RECIPE.replace("default: one", "default: two");
    let sandbox = sandbox_with(&format!("{recipe}survey: {{ ask: ask.sh, decide: decide.j2 }}"));
    sandbox.write("recipes/app/conf.j2", "{{ vars.text }} {{ surveyed('total') }}\n");
    sandbox.write("recipes/app/ask.sh", "echo disks $(cat /srv/disks || echo 0)\n");
    let decide = "{% set all = namespace(total=0) %}
        {% for one in answers %}
          {% set disks = one.said.get('disks', surveyed('disks', one.node) or 0) | int %}
          {% set all.total = all.total + disks %}
          {{ one.node.name }} set disks {{ disks }}
          {{ one.node.name ~ ' refuse: too many disks' if disks > 5 }}
        {% endfor %}
        * set total {{ all.total }}
        * warning: disks are counted";
    sandbox.write("recipes/app/decide.j2", decide);
    assert!(sandbox.muster(&["up"]).success().stderr.contains("a-[1-2],b-1: disks are counted"));

    shell(&sandbox, "b-1", "echo 9 > /srv/disks");
    assert_up_fails(&sandbox, "too many disks");
    shell(&sandbox, "b-1", "echo 3 > /srv/disks");
    sandbox.muster(&["up"]).success();
    sandbox.muster(&["node", "stop", "b-1", "--yes"]).success();
    sandbox.muster(&["up"]).success();
    assert_eq!(loaded(&sandbox, "a-1"), "two 0, two 3");

    let refused = sandbox.muster(&["node", "reboot", "a-1", "--when-idle"]);
    assert!(refused.code != 0 && refused.stderr.contains("the hook `when_idle`"), "{refused}");
}

#[test]
fn a_removed_account_expires_although_the_edit_is_refused_or_reverted() {
    let recipe = RECIPE.replace("vars:\n", "vars:\n  users: { type: any, default: [] }\n");
    let sandbox = cluster_with(&format!("{recipe}cloud_init: {{ users: \"{{{{ vars.users }}}}\" }}"));
    let expiry = |node| shell(&sandbox, node, "grep ^dan: /etc/shadow | cut -d : -f 8");
    for text in ["invalid", "broken"] {
        set_vars(&sandbox, "users: [{ name: dan, expire_on_removal: true }]");
        sandbox.muster(&["up", "--yes"]).success();
        assert_eq!(["a-1", "a-2", "b-1"].map(expiry), ["\n"; 3]);

        set_vars(&sandbox, &format!("text: {text}"));
        assert_up_fails(&sandbox, text);
        assert_eq!(["a-1", "a-2", "b-1"].map(expiry), ["2\n"; 3], "{text}");
    }
}
