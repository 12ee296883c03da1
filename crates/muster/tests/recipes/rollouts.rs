//! What a rollout watches and holds back besides the edited nodes: services, dependent groups and removals.

use muster_testkit::{Sandbox, program, require_nodes};

use super::checks::{assert_up_fails, shell};

fn sandbox() -> Sandbox {
    require_nodes();
    Sandbox::new(program!())
}

fn describe(sandbox: &Sandbox, groups: &str, services: &str) {
    let file = format!("cluster: shop\ngroups: {{ {groups} }}\nservices: {{ {services} }}\n");
    sandbox.write("cluster.yaml", &file);
}

#[test]
fn a_failing_service_stops_the_rollout_and_runs_again() {
    let sandbox = sandbox();
    let service = "app: { command: sleep 9999, instances: all, restarts: 0, watch: 1s, start_timeout: 3s, \
                   check: { command: 'tee -a /srv/seen </etc/app | grep good', interval: 200ms, failures: 1 } }";
    let edit = |text: &str| describe(&sandbox, &format!("a: {{ count: 3, files: {{ /etc/app: {text} }} }}"), service);
    edit("good");
    sandbox.muster(&["up"]).success();

    edit("bad");
    assert_up_fails(&sandbox, "fails after the edit: its check failed");
    assert_eq!(shell(&sandbox, "a-1", "cat /etc/app").trim(), "good");
    assert!(!shell(&sandbox, "a-2", "cat /srv/seen").contains("bad"));
    let list = sandbox.muster(&["service", "ls"]).success();
    assert_eq!(list.stdout.matches("running").count(), 3, "{list}");

    edit("good too");
    sandbox.muster(&["up"]).success();

    // Only the new check accepts the new file, and the nodes return if the new program fails.
    let group = "a: { count: 3, files: { /etc/app: fine } }";
    let updated = service.replace("good", "fine");
    describe(&sandbox, group, &updated.replace("sleep 9999", "exit 1"));
    assert_up_fails(&sandbox, "was not applied");
    assert_eq!(shell(&sandbox, "a-3", "cat /etc/app").trim(), "good too");
    let list = sandbox.muster(&["service", "ls"]).success();
    assert_eq!(list.stdout.matches("running").count(), 3, "{list}");

    describe(&sandbox, group, &updated);
    sandbox.muster(&["up"]).success();
}

#[test]
fn a_machine_stays_until_the_rollout_has_succeeded_but_its_access_ends() {
    let sandbox = sandbox();
    let edit = |count: usize, text: &str, groups: &str| {
        let group = format!(
            "a: {{ count: {count}, health: {{ command: grep good /etc/app, timeout: 1s }}, \
             files: {{ /etc/app: {{ content: {text}, validate: 'date +%N; ! grep -q invalid $MUSTER_FILE' }} }}, \
             cloud_init: {{ users: [{{ name: bob, groups: [{groups}] }}] }} }}"
        );
        describe(&sandbox, &group, "");
    };
    edit(2, "good", "adm, staff");
    sandbox.muster(&["up"]).success();

    // The validator prints a time, which must not change the hash.
    edit(1, "invalid", "staff");
    let plan = sandbox.muster(&["plan", "--json"]).success().any_json();
    let hash = plan["hash"].as_str().unwrap();
    let refused = sandbox.muster(&["up", "--yes", "--allow-destroy=1", "--expect-plan", hash]).exits(3);
    assert!(refused.to_string().contains("not removed: the plan was refused"), "{refused}");
    for node in ["a-1", "a-2"] {
        assert_eq!(shell(&sandbox, node, "id -nG bob; cat /etc/app").trim(), "bob staff\ngood");
    }

    edit(1, "bad", "");
    assert_up_fails(&sandbox, "not removed: the rollout has not succeeded");
    assert_eq!(shell(&sandbox, "a-2", "id -nG bob"), "bob\n");

    edit(1, "good too", "");
    sandbox.muster(&["up", "--yes"]).success();
    sandbox.muster(&["plan", "--detailed-exitcode"]).success();
}

#[test]
fn an_edit_that_breaks_a_dependent_group_is_reverted() {
    let sandbox = sandbox();
    let edit = |text: &str| {
        let groups = format!(
            "db: {{ on_failure: replace, files: {{ /srv/www/text: {text} }}, health: {{ ports: [8000] }}, cloud_init: \
             {{ runcmd: ['setsid /usr/bin/python3 -m http.server -d /srv/www 8000 >/dev/null 2>&1 &'] }} }}, \
             web: {{ needs: [db], health: {{ command: 'curl -s --noproxy db-1 db-1:8000/text | grep good', timeout: 4s }} }}"
        );
        describe(&sandbox, &groups, "");
    };
    edit("good");
    sandbox.muster(&["up"]).success();

    edit("bad");
    assert_up_fails(&sandbox, "the edit of a group that it needs has made its check fail");
    assert_eq!(shell(&sandbox, "db-1", "cat /srv/www/text").trim(), "good");

    edit("good too");
    let run = sandbox.muster(&["up"]).success();
    assert!(run.stderr.contains("a failure on db-1 cannot be reverted"), "{run}");
}

/// Writes a group whose first check needs a good `/etc/app`.
fn describe_app(sandbox: &Sandbox, text: &str, files: &str, settings: &str) {
    let health = "health: { commands: [grep good /etc/app, test ! -e /late], timeout: 1s }";
    describe(sandbox, &format!("a: {{ {health}, files: {{ /etc/app: {text}, {files} }}, {settings} }}"), "");
}

#[test]
fn a_protected_node_asks_about_an_undo_and_reverts_the_rest_without_its_data() {
    let sandbox = sandbox();
    describe_app(&sandbox, "good", "/etc/state: seed", "keep: true");
    sandbox.muster(&["up"]).success();
    shell(&sandbox, "a-1", "echo data >/etc/state");

    describe_app(&sandbox, "bad", "", "keep: true, cloud_init: { runcmd: [{ command: echo new >/db, undo: rm /db }] }");
    let asked = sandbox.muster(&["up"]).exits(64);
    assert!(asked.to_string().contains("on a-1: it cannot be reverted"), "{asked}");
    assert_up_fails(&sandbox, "version 1 is restored");
    assert_eq!(shell(&sandbox, "a-1", "cat /etc/state /db /etc/app").trim(), "data\nnew\ngood");
}

#[test]
fn replaced_and_removed_access_outlasts_a_revert() {
    let sandbox = sandbox();
    let edit = |text: &str| {
        let files = format!("/etc/htpasswd: 'ann:{text}', /etc/pg_hba.conf: {text}");
        let settings = format!(
            "count: 2, cloud_init: {{ users: [{{ name: ann, ssh_authorized_keys: [ssh-rsa AAAA{text}], \
             lock_passwd: false, hashed_passwd: $6$salt${text}, sudo: 'ALL=(ALL) /bin/{text}' }}] }}"
        );
        describe_app(&sandbox, text, &files, &settings);
    };
    edit("good");
    sandbox.muster(&["up"]).success();

    edit("wrong");
    let run = sandbox.muster(&["up", "--yes"]).exits(3).to_string();
    assert!(run.contains("access is not reverted: /etc/htpasswd, ann"), "{run}");
    assert!(run.contains("the former /etc/pg_hba.conf still has"), "{run}");
    for node in ["a-1", "a-2"] {
        let script = "grep -rhoE 'good|wrong' /etc/app ~ann/.ssh /etc/shadow /etc/sudoers.d/*ann* /etc/htpasswd";
        assert_eq!(shell(&sandbox, node, script), "good\nwrong\nwrong\nwrong\nwrong\n", "{node}");
    }
    let status = sandbox.muster(&["status"]);
    assert!(!status.stdout.contains("configuration/"), "{status}");
}

#[test]
fn stopped_and_partly_failing_nodes_do_not_keep_a_bad_edit() {
    let sandbox = sandbox();
    let assert_all_have = |text: &str| {
        for node in ["a-1", "a-2"] {
            assert_eq!(shell(&sandbox, node, "cat /etc/app").trim(), text, "{node}");
        }
    };
    describe_app(&sandbox, "good", "", "count: 2");
    sandbox.muster(&["up"]).success();
    sandbox.muster(&["stop"]).success();

    describe_app(&sandbox, "bad", "", "count: 2");
    assert_up_fails(&sandbox, "version 1 is restored");
    assert_all_have("good");

    sandbox.muster(&["exec", "*", "--", "touch", "/late"]).success();
    assert_up_fails(&sandbox, "not changed: the same change has failed on a-1");
    assert_all_have("good");

    describe_app(&sandbox, "good too", "", "count: 2");
    assert_up_fails(&sandbox, "some health checks fail already");
    assert_all_have("good too");
}

#[test]
fn nodes_learn_of_new_peers_before_their_batch_and_after_a_revert() {
    let sandbox = sandbox();
    // With the text `waits`, a node is healthy only when a-2 knows a-3.
    let edit = |count: usize, text: &str, groups: &str| {
        let mistake = if text == "bad" { "exit 1" } else { "" };
        let group = format!(
            "a: {{ count: {count}, files: {{ /etc/app: {text}, /srv/www/peers: {{ template: peers.j2 }} }}, \
             health: {{ timeout: 15s, command: 'grep good /etc/app || curl -s --noproxy a-2 a-2:8000/peers | grep a-3' }}, \
             cloud_init: {{ users: [{{ name: bob, groups: [{groups}] }}], bootcmd: [{mistake}], \
             runcmd: ['setsid /usr/bin/python3 -m http.server -d /srv/www 8000 >/dev/null 2>&1 &'] }} }}"
        );
        describe(&sandbox, &group, "");
    };
    sandbox.write("peers.j2", "{{ members('a') | map(attribute='name') | join(' ') }}\n");
    edit(2, "good", "staff");
    sandbox.muster(&["up"]).success();

    edit(3, "waits", "staff");
    sandbox.muster(&["up", "--yes"]).success();
    sandbox.muster(&["plan", "--detailed-exitcode"]).success();

    edit(4, "bad", "");
    assert_up_fails(&sandbox, "version 2 is restored");
    for node in ["a-1", "a-2", "a-3"] {
        let found = shell(&sandbox, node, "id -nG bob; cat /srv/www/peers /etc/app");
        assert_eq!(found.trim(), "bob\na-1 a-2 a-3 a-4\nwaits", "{node}");
    }
}

#[test]
fn the_plan_asks_if_a_revert_would_give_access_back() {
    let sandbox = sandbox();
    let edit =
        |user: &str| describe(&sandbox, &format!("a: {{ files: {{ /etc/pg_hba.conf: local all {user} peer }} }}"), "");
    edit("bob");
    sandbox.muster(&["up"]).success();

    edit("anna");
    let asked = sandbox.muster(&["up"]).exits(64);
    assert!(asked.to_string().contains("a revert gives them back"), "{asked}");
}
