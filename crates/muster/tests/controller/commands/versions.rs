//! The history of a cluster, rollbacks, and checkouts that lack a colleague's version.

use muster_testkit::{Output, Running, Sandbox, assert_says, require_nodes};

use crate::new_sandbox;

const FILE: &str = "\
cluster: lab
secrets: { token: 'file:token' }
groups:
  web:
    count: 1..3
    files:
      /etc/release: { source: release }
      /etc/token: '{{ secrets.token }}'
";

fn run_as(author: &str, sandbox: &Sandbox, line: &str) -> Output {
    let mut command = sandbox.command(&line.split(' ').collect::<Vec<_>>());
    command.env("MUSTER_AUTHOR", author);
    Running::start(command).wait()
}

fn run(sandbox: &Sandbox, line: &str) -> Output {
    run_as("ann", sandbox, line)
}

fn check_out(sandbox: &Sandbox, folder: &str, file: &str, release: &str) {
    sandbox.write(&format!("{folder}/cluster.yaml"), file);
    sandbox.write(&format!("{folder}/release"), release);
    sandbox.write(&format!("{folder}/token"), "the first value");
}

fn read(sandbox: &Sandbox, node: &str, name: &str) -> String {
    run(sandbox, &format!("exec {node} -- cat /etc/{name}")).success().stdout
}

/// The oldest comes first.
fn results(sandbox: &Sandbox) -> Vec<String> {
    let history = run(sandbox, "history --json").success().json();
    let versions = history["versions"].as_array().unwrap().iter().rev();
    versions.map(|version| version["result"].as_str().unwrap().to_owned()).collect()
}

#[test]
fn a_rollback_needs_no_checkout_keeps_secrets_and_counts_and_asks_about_access() {
    require_nodes();
    let sandbox = new_sandbox();
    let user = "    cloud_init: { users: [{ name: bob, sudo: 'ALL=(ALL) ALL', plain_text_passwd: never-shown }] }\n";
    check_out(&sandbox, "git", &(FILE.replace("1..3", "1\n    recipe: app") + user), "one");
    sandbox.write(
        "git/recipes/app/recipe.yaml",
        "name: app\ndescription: A file.\nfiles: { /etc/app: { source: app } }\n",
    );
    sandbox.write("git/recipes/app/app", "of the recipe");
    run(&sandbox, "up git/cluster.yaml").success();
    assert_says(&run(&sandbox, "rollback").exits(1), "no earlier version");

    check_out(&sandbox, "git", &FILE.replace("1..3", "2"), "two");
    sandbox.write("git/token", "the second value");
    run(&sandbox, "up git/cluster.yaml --yes").success();
    run(&sandbox, "up git/cluster.yaml").success();
    fs_err::remove_dir_all(sandbox.work().join("git")).unwrap();

    let differences = run(&sandbox, "history 2").success();
    assert_says(&differences, "+two");
    assert_says(&differences, "name: bob");
    assert!(!["never-shown", "first value", "second value"].iter().any(|it| differences.stdout.contains(it)));
    assert_says(&run(&sandbox, "rollback 9").exits(1), "has no version 9");

    assert_says(&run(&sandbox, "rollback").exits(64), "bob gets access back");
    let plan = run(&sandbox, "rollback --dry-run --json").success().json();
    run(&sandbox, &format!("rollback --yes --expect-plan {}", plan["hash"].as_str().unwrap())).success();
    run(&sandbox, "start").success();
    let files = ["release", "app", "token"].map(|name| read(&sandbox, "web-2", name));
    assert_eq!(files, ["one", "of the recipe", "the second value"]);
    assert!(read(&sandbox, "web-1", "sudoers.d/90-muster-bob").contains("bob ALL"));
    assert_eq!(results(&sandbox), ["succeeded"; 3]);

    run(&sandbox, "state backup backup").success();
    run(&sandbox, "down --yes").success();
    let other = new_sandbox();
    run(&other, &format!("state restore {}", sandbox.work().join("backup").display())).success();
    assert_says(&run(&other, "history 2").success(), "+two");
}

#[test]
fn an_older_checkout_undoes_a_version_only_knowingly() {
    require_nodes();
    let sandbox = new_sandbox();
    check_out(&sandbox, "bob", FILE, "one");
    run_as("bob", &sandbox, "up bob/cluster.yaml").success();
    check_out(&sandbox, "ann", FILE, "two");
    run(&sandbox, "up ann/cluster.yaml").success();

    let edited = format!("{FILE}      /etc/other: new\n");
    for file in [FILE, &edited] {
        check_out(&sandbox, "bob", file, "one");
        assert_says(&run_as("bob", &sandbox, "up bob/cluster.yaml").exits(64), "undoes version 2 (ann, ");
    }
    assert_says(&run_as("bob", &sandbox, "scale web=2 --yes --file bob/cluster.yaml").exits(1), "outdated");
    sandbox.write("ann/release", "one");
    assert_says(&run(&sandbox, "scale web=2").success(), "using version 2");
    assert_eq!(read(&sandbox, "web-2", "release"), "two");

    check_out(&sandbox, "bob", &format!("confirm_undo: false\n{edited}"), "two");
    let merged = run_as("bob", &sandbox, "up bob/cluster.yaml").success();
    assert!(!merged.stderr.contains("undoes"), "{merged}");
    check_out(&sandbox, "ann", &format!("confirm_undo: false\n{FILE}"), "two");
    run(&sandbox, "up ann/cluster.yaml").success();
    assert_says(&run_as("bob", &sandbox, "up bob/cluster.yaml").success(), "undoes version 4 (ann, ");
}

#[test]
fn a_cluster_keeps_to_the_former_version_after_a_bad_edit() {
    require_nodes();
    let sandbox = new_sandbox();
    let file = FILE.replace("1..3", "2..3");
    check_out(&sandbox, ".", &file, "good");
    run(&sandbox, "up").success();

    check_out(&sandbox, ".", &format!("{file}    cloud_init: {{ runcmd: ['false'] }}\n"), "bad");
    let failed = run(&sandbox, "up");
    assert_ne!(failed.code, 0);
    assert_says(&failed, "version 1 is restored, and healthy");
    assert_says(&failed, "version 2 was not applied; 1 other node was not changed");
    assert_says(&run(&sandbox, "status"), "version 2 was not applied");

    run(&sandbox, "scale web=3").success();
    assert_eq!(["web-1", "web-2", "web-3"].map(|node| read(&sandbox, node, "release")), ["good"; 3]);

    check_out(&sandbox, ".", &file, "better");
    run(&sandbox, "up").success();
    sandbox.write("release", "best");
    run(&sandbox, "node replace web-3 --yes").success();
    assert_says(&run(&sandbox, "status"), "web-[1-2] are on version 3");
    assert_eq!(results(&sandbox), ["succeeded", "reverted", "succeeded", "partial"]);
}

#[test]
fn access_that_a_reverted_version_has_ended_does_not_return_unnoticed() {
    require_nodes();
    let sandbox = new_sandbox();
    let with_user = |name| format!("{FILE}    cloud_init: {{ users: [{{ name: {name}, sudo: 'ALL=(ALL) ALL' }}] }}\n");
    check_out(&sandbox, "bob", &with_user("eve"), "one");
    run_as("bob", &sandbox, "up bob/cluster.yaml").success();
    check_out(&sandbox, "ann", &format!("{FILE}    cloud_init: {{ runcmd: ['false'] }}\n"), "one");
    assert_says(&run(&sandbox, "up ann/cluster.yaml --yes"), "version 2 was not applied");

    assert_says(&run(&sandbox, "scale web=2 --yes").exits(1), "on web-2, eve gets access back");
    assert_says(&run(&sandbox, "rollback").exits(64), "eve gets access back");
    assert_says(&run_as("bob", &sandbox, "up bob/cluster.yaml").exits(64), "undoes version 2 (ann, ");
    assert_says(&run(&sandbox, "up bob/cluster.yaml").exits(64), "eve gets access back");
    sandbox.write("bob/cluster.yaml", &with_user("ida"));
    assert!(run_as("bob", &sandbox, "plan bob/cluster.yaml --json").success().json()["undoes"].is_null());
}

#[test]
fn a_bad_value_of_a_secret_is_taken_back_with_its_version() {
    require_nodes();
    let sandbox = new_sandbox();
    let reload = "{ name: app, files: [/etc/token], command: 'grep -qv wrong /etc/token' }";
    let file = format!("{FILE}    cloud_init: {{ muster: {{ reload: [{reload}] }} }}\n");
    check_out(&sandbox, ".", &file, "one");
    run(&sandbox, "up").success();

    sandbox.write("token", "the wrong value");
    let failed = run(&sandbox, "up --yes");
    assert_says(&failed, "version 1 is restored");
    assert_says(&failed, "the former value of the secret `token` is still in use");
    assert_says(&run(&sandbox, "history 2").success(), "(secret token)");
    assert_eq!(run(&sandbox, "history --json").success().json()["rollback"], 1);
    run(&sandbox, "start").success();
    run(&sandbox, "scale web=2").success();
    assert_eq!(["web-1", "web-2"].map(|node| read(&sandbox, node, "token")), ["the first value"; 2]);

    sandbox.write("token", "the second value");
    run(&sandbox, "up --yes").success();
    fs_err::remove_file(sandbox.work().join("cluster.yaml")).unwrap();
    run(&sandbox, "scale web=3").success();
    assert_eq!(["web-1", "web-3"].map(|node| read(&sandbox, node, "token")), ["the second value"; 2]);
}

#[test]
fn neither_a_reverted_version_nor_a_rollback_makes_a_cluster_expire() {
    require_nodes();
    let sandbox = new_sandbox();
    let expires = || !run(&sandbox, "status --json").json()["ends_at"].is_null();
    check_out(&sandbox, ".", FILE, "one");
    run(&sandbox, "up").success();

    check_out(&sandbox, ".", &format!("{FILE}    cloud_init: {{ runcmd: ['false'] }}\nexpires: 1h\n"), "two");
    assert_says(&run(&sandbox, "up --yes"), "version 2 was not applied");
    assert!(!expires());

    check_out(&sandbox, ".", &format!("{FILE}expires: 1h\n"), "three");
    run(&sandbox, "up --yes").success();
    assert!(expires());
    for line in ["rollback --yes", "rollback 3 --yes"] {
        run(&sandbox, line).success();
        assert!(!expires(), "{line}");
    }
}

#[test]
fn a_rollback_undoes_what_later_versions_have_added() {
    require_nodes();
    let sandbox = new_sandbox();
    check_out(&sandbox, ".", FILE, "one");
    run(&sandbox, "up").success();
    check_out(&sandbox, ".", &format!("{FILE}      /etc/added: new\n"), "one");
    run(&sandbox, "up").success();

    run(&sandbox, "rollback --yes").success();
    run(&sandbox, "exec web-1 -- test ! -e /etc/added").success();
}

#[test]
fn a_return_to_the_time_before_an_irreversible_step_needs_consent() {
    require_nodes();
    let sandbox = new_sandbox();
    let file = format!("{FILE}    keep: true\n");
    let migration = "    cloud_init: { runcmd: [{ command: 'true', irreversible: it migrates }] }\n";
    for (more, release) in [("", "one"), (migration, "two"), (migration, "three")] {
        check_out(&sandbox, ".", &format!("{file}{more}"), release);
        run(&sandbox, "up").success();
    }
    run(&sandbox, "rollback").success();

    check_out(&sandbox, ".", &file, "one");
    assert_says(&run(&sandbox, "up").exits(64), "version 2 cannot be reverted: it migrates");
    assert_says(&run(&sandbox, "rollback --yes"), "--allow-destroy=web-1");
    assert_eq!(read(&sandbox, "web-1", "release"), "two");
    run(&sandbox, "rollback --yes --allow-destroy=web-1").success();
    assert_eq!(read(&sandbox, "web-1", "release"), "one");
}

#[test]
fn scale_does_not_apply_an_older_branch_of_the_same_checkout() {
    require_nodes();
    let sandbox = new_sandbox();
    let git = |line: &str| {
        let mut git = std::process::Command::new("git");
        git.args(["-c", "user.name=test", "-c", "user.email=test@example.org"]).args(line.split(' '));
        assert!(git.current_dir(sandbox.work()).output().unwrap().status.success(), "{line}");
    };
    git("init");
    for release in ["one", "two"] {
        check_out(&sandbox, ".", FILE, release);
        git("add cluster.yaml release");
        git("commit -m release");
    }
    run(&sandbox, "up").success();

    sandbox.write("release", "three");
    git("commit -am release");
    run(&sandbox, "scale web=2").success();
    git("checkout HEAD~2");
    assert_says(&run(&sandbox, "scale web=3").success(), "using version 2");
    assert_eq!(read(&sandbox, "web-3", "release"), "three");
}
