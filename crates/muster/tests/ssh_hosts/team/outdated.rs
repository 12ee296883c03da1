//! Refuses outdated copies of the state and former secrets, and hides values that derive from secrets.

use muster_testkit::{Output, Postgres, Running};

use crate::lab::{Lab, assert_says};

/// Ann's state is in the first state folder of the sandbox, and Bob's in another one.
fn ann(lab: &Lab, line: &str) -> Output {
    lab.sandbox.use_state_home("state");
    run_as("ann", lab, line)
}

fn bob(lab: &Lab, line: &str) -> Output {
    lab.sandbox.use_state_home("other");
    run_as("bob", lab, line)
}

fn run_as(author: &str, lab: &Lab, line: &str) -> Output {
    let mut command = lab.sandbox.command(&line.split(' ').collect::<Vec<_>>());
    command.env("MUSTER_AUTHOR", author);
    Running::start(command).wait()
}

fn copy_state_for_bob(lab: &Lab) {
    let [from, to] = ["state", "other"].map(|name| lab.sandbox.root().join(name).display().to_string());
    lab.run(&["cp", "-aT", &from, &to]).success();
}

fn describe_motd(lab: &Lab, hosts: &str, text: &str) {
    lab.describe(&format!("hosts: [{hosts}], files: {{ /etc/motd: {text} }}, health: {{ commands: ['true'] }}"));
}

fn motd(lab: &Lab, host: &str) -> String {
    lab.hosts.run(host, "cat /etc/motd")
}

#[track_caller]
fn assert_hides(output: &Output, texts: &[String]) {
    for text in texts {
        assert!(!output.stdout.contains(text) && !output.stderr.contains(text), "`{text}` is shown: {output}");
    }
}

#[test]
fn an_old_copy_of_the_state_changes_nothing_until_it_takes_over() {
    let lab = Lab::new(1);
    describe_motd(&lab, "a1", "one");
    ann(&lab, "up").success();
    copy_state_for_bob(&lab);
    describe_motd(&lab, "a1", "two");
    ann(&lab, "up").success();

    // Each attempt takes the copy to a later generation.
    describe_motd(&lab, "a1", "three");
    for command in ["up --yes", "up --yes", "node replace web-1 --yes", "node drain web-1", "down --yes"] {
        assert_says(&bob(&lab, command).exits(5), &["version 2, by ann", "muster state adopt lab"]);
    }
    for command in ["plan", "status"] {
        assert_says(&bob(&lab, command), &["a run that this state lacks"]);
    }
    assert_eq!(ann(&lab, "exec web-1 -- cat /etc/motd").success().stdout.trim(), "two");

    bob(&lab, "state adopt lab").success();
    bob(&lab, "up --yes").success();
    describe_motd(&lab, "a1", "four");
    assert_says(&ann(&lab, "up --yes").exits(5), &["by bob"]);
    assert_eq!(motd(&lab, "a1"), "three");
    bob(&lab, "down --yes").success();
}

#[test]
fn a_node_that_the_plan_could_not_ask_refuses_an_old_copy_itself() {
    let lab = Lab::new(1);
    describe_motd(&lab, "a1", "one");
    ann(&lab, "up").success();
    copy_state_for_bob(&lab);
    describe_motd(&lab, "a1", "two");
    ann(&lab, "up").success();

    // Bob's run starts the agent again.
    lab.hosts.run("a1", "kill $(cat /run/muster-agent.pid); while pgrep -r R,S,D -x muster; do sleep 0.1; done");
    describe_motd(&lab, "a1", "three");
    assert_says(&bob(&lab, "up --yes").exits(1), &["has seen a run that the state lacks (version 2, by ann"]);
    assert_eq!(motd(&lab, "a1"), "two");
    ann(&lab, "up --yes").success();
    assert_eq!(motd(&lab, "a1"), "three");
    ann(&lab, "down --yes").success();
}

#[test]
fn a_restored_state_manages_a_host_that_was_off_during_the_restore() {
    let lab = Lab::new(2);
    describe_motd(&lab, "a1, a2", "one");
    ann(&lab, "up").success();
    ann(&lab, "state backup saved").success();
    describe_motd(&lab, "a1, a2", "two");
    ann(&lab, "up").success();

    lab.take_offline("a2");
    assert_says(&bob(&lab, "state restore saved"), &["web-2"]);
    lab.bring_online("a2");
    describe_motd(&lab, "a1, a2", "three");
    bob(&lab, "up --yes").success();
    assert_eq!([motd(&lab, "a1"), motd(&lab, "a2")], ["three"; 2]);
    ann(&lab, "up --yes").exits(5);
    bob(&lab, "down --yes").success();
}

#[test]
fn a_state_continues_after_a_reverted_rollout_and_a_move_to_a_database() {
    let lab = Lab::new(1);
    let postgres = Postgres::start();
    postgres.admit(&lab.sandbox);
    let describe = |text: &str| {
        let health = "health: { commands: ['! grep -q bad /etc/motd'], timeout: 2s }";
        lab.describe(&format!("hosts: [a1], files: {{ /etc/motd: {text} }}, {health}"));
    };
    describe("one");
    lab.muster("up --yes").success();
    describe("bad");
    assert_says(&lab.muster("up --yes"), &["version 1 is restored"]);
    lab.muster(&format!("state move {} --key-file store.key", postgres.url())).success();
    describe("two");
    lab.muster("up --yes").success();
    assert_eq!(motd(&lab, "a1"), "two");
    lab.muster("down --yes").success();
}

#[test]
fn the_former_value_of_a_secret_undoes_the_version_of_a_colleague() {
    let lab = Lab::new(1);
    let files = "files: { /etc/db: { content: '{{ secrets.db }}', mode: '0600' } }";
    lab.describe_with("secrets: { db: 'file:db' }", "", &format!("hosts: [a1], {files}"));
    let up = |author: &str, value: &str, line: &str| {
        lab.sandbox.write("db", value);
        run_as(author, &lab, line)
    };
    up("bob", "the first value", "up --yes").success();
    up("ann", "the second value", "up").success();

    assert_says(&up("bob", "the first value", "up").exits(64), &["returns to a former value", "undoes version 2 (ann"]);
    assert_eq!(up("bob", "the first value", "plan --json").success().json()["undoes"][0]["number"], 2);
    assert_eq!(lab.hosts.run("a1", "cat /etc/db"), "the second value");

    // A third value is an ordinary edit, and so is taking back one's own.
    up("bob", "the third value", "up").success();
    up("bob", "the second value", "up").success();
    up("bob", "the first value", "up --yes").exits(64);
    let plan = up("bob", "the first value", "plan --json").success().json();
    up("bob", "the first value", &format!("up --yes --expect-plan {}", plan["hash"].as_str().unwrap())).success();
    assert_eq!(lab.hosts.run("a1", "cat /etc/db"), "the first value");
    lab.muster("down --yes").success();
}

#[test]
fn whatever_templates_compute_from_a_secret_is_hidden() {
    const TEMPLATES: [&str; 7] = [
        r#"{{ secrets.word | urlencode(safe="") }}"#,
        r#"{{ ("x:" ~ secrets.word) | b64encode }}"#,
        "{% set upper = secrets.word | upper %}{{ upper | reverse }}",
        r#"{{ (secrets.word ~ node.name) | hash("sha256") }}"#,
        "{% filter lower %}{{ secrets.word }}{% endfilter %}",
        "{{ vars.short }}",
        r#"{{ secrets.word | regex_replace("[+/]", "_") }}"#,
    ];
    let lab = Lab::new(1);
    lab.sandbox.write("word", "kT3vQ9xLm2+Zr8/w1A==");
    let describe = |templates: &[&str], rest: &str| {
        let top = "secrets: { word: 'file:word' }\nvars: { short: '{{ cut(secrets.word, 2, 14) }}' }";
        let files: Vec<String> = (0..).zip(templates).map(|(at, text)| format!("/etc/d{at}: '{text} .'")).collect();
        let public = "/etc/public: '{% if secrets.word %}{{ cluster ~ \"-is-public\" }}{% endif %}'";
        lab.describe_with(top, "", &format!("hosts: [a1], files: {{ {}, {public} }}, {rest}", files.join(", ")));
    };
    describe(&TEMPLATES, "");
    let first_plan = lab.muster("plan --diff").success();
    assert_says(&first_plan, &["+lab-is-public"]);
    lab.muster("up").success();
    let read = |at| lab.hosts.run("a1", &format!("cat /etc/d{at}")).trim_end_matches(" .").to_owned();
    let derived: Vec<String> = (0..TEMPLATES.len()).map(read).collect();
    assert_eq!(derived[0], "kT3vQ9xLm2%2BZr8%2Fw1A%3D%3D");
    assert_hides(&first_plan, &derived);

    // The files on the host still have the values that no template computes any more.
    describe(&["plain"; TEMPLATES.len()], "");
    assert_hides(&lab.muster("plan --diff").success(), &derived);

    describe(&TEMPLATES, "rollout: false, cloud_init: { runcmd: ['cat /etc/d[0-9]; exit 1'] }");
    for command in ["up --yes", "logs web-1"] {
        let output = lab.muster(command);
        assert_says(&output, &["<secret> .<secret> ."]);
        assert_hides(&output, &derived);
    }
    for command in ["status --json", "explain web-1", "audit --json"] {
        assert_hides(&lab.muster(command), &derived);
    }
    lab.muster("down --yes").success();
}

#[test]
fn a_rollback_does_not_announce_access_that_stays_ended() {
    let lab = Lab::new(1);
    let user = |name: &str| {
        let path = lab.sandbox.work().join(name);
        lab.run(&["ssh-keygen", "-qt", "ed25519", "-N", "", "-C", name, "-f", name]).success();
        let key = fs_err::read_to_string(path.with_extension("pub")).unwrap();
        format!("{{ name: {name}, ssh_authorized_keys: ['{}'] }}", key.trim())
    };
    lab.describe(&format!("hosts: [a1], cloud_init: {{ users: [{}, {}] }}", user("alice"), user("carl")));
    lab.muster("up").success();
    lab.muster("access end alice --yes");
    lab.describe("hosts: [a1]");
    lab.muster("up --yes").success();

    let plan = lab.muster("rollback --dry-run").success();
    assert_says(&plan, &["carl gets access back"]);
    assert_hides(&plan, &["alice gets access back".to_owned()]);
    lab.muster("rollback --yes").success();
    assert_eq!(
        lab.hosts.run("a1", "grep -ls ssh-ed25519 /home/alice/.ssh/* /home/carl/.ssh/*; true"),
        "/home/carl/.ssh/authorized_keys\n"
    );
    lab.muster("down --yes").success();
}
