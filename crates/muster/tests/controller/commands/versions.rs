//! The history of a cluster, rollbacks, and checkouts that lack a colleague's version.

use muster_testkit::{Output, Running, Sandbox, assert_says, require_nodes, scenarios};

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

scenarios! {
    "versions.scenarios.md":
    an_older_checkout_undoes_a_version_only_knowingly,
    a_cluster_keeps_to_the_former_version_after_a_bad_edit,
    access_that_a_reverted_version_has_ended_does_not_return_unnoticed,
    a_bad_value_of_a_secret_is_taken_back_with_its_version,
    neither_a_reverted_version_nor_a_rollback_makes_a_cluster_expire,
    a_rollback_undoes_what_later_versions_have_added,
    a_return_to_the_time_before_an_irreversible_step_needs_consent,
    scale_does_not_apply_an_older_branch_of_the_same_checkout,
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
