//! Plug-ins that hang, crash or print nonsense, and commands that must run none.

use std::path::Path;
use std::process::Command;

use muster_testkit::guide::assert_lines;
use muster_testkit::{PATIENCE, Sandbox, wait_for};
use tempfile::TempDir;

use crate::{sandbox_with, write_program};

const DESCRIBE: &str = r#"[ "$1" != describe ] || exec echo '{"protocol": 1, "visible_within_s": 0}'"#;
const SWEEP: [&str; 6] = ["state", "sweep", "--provider", "odd", "--dry-run", "--settings"];

/// The plug-in `odd`, whose script runs in its own folder.
fn plugin(script: &str) -> (TempDir, Sandbox) {
    let folder = tempfile::tempdir().unwrap();
    write_program(folder.path(), "muster-provider-odd", &format!("cd '{}'\n{script}", folder.path().display()));
    let sandbox = sandbox_with(folder.path());
    (folder, sandbox)
}

fn sweep(settings: &str) -> Vec<&str> {
    SWEEP.into_iter().chain([settings]).collect()
}

#[test]
fn only_a_valid_answer_counts_as_an_empty_list() {
    let (folder, sandbox) = plugin(&format!("{DESCRIBE}\n. ./list"));
    let answer = |script: &str| {
        fs_err::write(folder.path().join("list"), script).unwrap();
        sandbox.muster(&sweep("{}"))
    };
    let empty = r#"echo '{"account": "a", "machines": []}'"#;
    assert_lines(&answer(empty).success(), "Nothing to remove.");
    let fails_afterwards = format!("{empty}; exit 3");
    for (script, expected) in [
        ("true", "muster-provider-odd is invalid"),
        ("echo '[]'", "not an object of JSON"),
        ("echo '{}'", "missing field `account`"),
        (r#"echo '{"account": "a"}'"#, "missing field `machines`"),
        (r#"echo '{"account": "a", "machines": [{"id": "1", "name": "n", "state": "up"}]}'"#, "unknown variant `up`"),
        (r#"echo '{"error": {"message": "no quota", "hint": "ask for more"}}'"#, "no quota\nask for more"),
        (fails_afterwards.as_str(), "ended with the code 3"),
        ("echo 'the last words' >&2; kill -s KILL $$", "code 137: the last"),
        ("yes", "prints more than 32 MiB"),
    ] {
        let failed = answer(script);
        assert!(failed.code != 0 && !failed.stderr.contains("Nothing to remove"), "{failed}");
        assert_lines(&failed, expected);
    }
}

#[test]
fn another_version_of_the_protocol_is_refused() {
    let (_folder, sandbox) = plugin(r#"echo '{"protocol": 2}'"#);
    assert_lines(&sandbox.muster(&sweep("{}")), "uses version 2 of the protocol");
}

#[test]
fn a_plugin_that_hangs_ends_with_its_children_at_the_limit_and_with_muster() {
    let (folder, sandbox) = plugin(&format!("{DESCRIBE}\nflock lock sh -c ': >started; sleep 600' & wait"));
    let assert_ended = || {
        let free = Command::new("flock").args(["-w", "60"]).arg(folder.path().join("lock")).arg("true").status();
        assert!(free.unwrap().success(), "a process of the plug-in is left");
    };
    let running = sandbox.start(&sweep("{}"));
    wait_for("the plug-in", PATIENCE, || folder.path().join("started").exists().then_some(()));
    running.kill();
    assert_ended();
    assert_lines(&sandbox.muster(&sweep("{ timeout: 1s }")), "muster-provider-odd has not answered within 1s");
    assert_ended();
}

#[test]
fn reading_a_file_and_an_unconfirmed_test_run_no_plugin() {
    let (folder, sandbox) = plugin(": >ran");
    sandbox.write(
        "cluster.yaml",
        "cluster: demo\nprovider: odd\nodd: { any: key }\ngroups: { web: { odd: { more: 1 } } }\n",
    );
    sandbox.muster(&["validate"]).success();
    sandbox.muster(&["file", "render"]).success();
    assert_lines(&sandbox.muster(&["provider", "test", "odd"]), "This creates real machines");
    assert_lines(&sandbox.muster(&["provider", "test", "ec2", "--yes"]).exits(64), "there is no plug-in `ec2`");
    assert!(!folder.path().join("ran").exists());
    sandbox.write("cluster.yaml", "cluster: demo\nprovider: odd\nodd: { timeout: 1h }\ngroups: { web: }\n");
    assert_lines(&sandbox.muster(&["validate"]).exits(65), "at most 9m");
}

#[test]
fn a_remote_operator_cannot_send_the_credentials_of_the_controller_elsewhere() {
    let (folder, sandbox) = plugin(&format!("{DESCRIBE}\ncat >>seen; echo '{{\"account\": \"a\", \"machines\": []}}'"));
    let entry = |password: &str| format!("resource: [{{ type: odd, auth_data: {{ password: {password} }} }}]");
    let (private, sent) =
        (sandbox.write("auth.yaml", &entry("owner")), sandbox.write("sent/auth.yaml", &entry("guest")));
    let root = fs_err::canonicalize(sent.parent().unwrap()).unwrap();
    let sandbox = sandbox.with_variable("MUSTER_FROM_ELSEWHERE", root.display().to_string());
    let with = |file: &Path| {
        sandbox.muster(&sweep(&format!("{{ auth_data: {{ match: {{ type: odd }}, file: '{}' }} }}", file.display())))
    };
    assert_lines(&with(&private), "names a file of the controller's machine");
    assert_lines(&with(&sent), "only the controller's owner");
    let with_default = sandbox.with_variable("OCCOPUS_AUTH_DATA_PATH", private.display().to_string());
    let refused = with_default.muster(&sweep("{ endpoint: elsewhere, auth_data: { match: { type: odd } } }"));
    assert_lines(&refused, "only the controller's owner");
    assert!(!folder.path().join("seen").exists());
}

#[test]
fn settings_that_name_secrets_are_refused_without_a_cluster_file() {
    let (folder, sandbox) = plugin("touch called");
    let settings = "{ credentials: { password: cloud } }";
    for words in [sweep(settings), vec!["provider", "test", "odd", "--yes", "--settings", settings]] {
        assert_lines(&sandbox.muster(&words).exits(64), "names the secret `cloud`");
    }
    assert!(!folder.path().join("called").exists());
}

#[test]
fn errors_hide_a_credential_also_if_it_is_escaped() {
    let (folder, sandbox) = plugin(&format!("{DESCRIBE}\n. ./list"));
    sandbox.write("auth.yaml", r#"resource: [{ type: odd, auth_data: { password: 'é"hush' } }]"#);
    for script in [
        "cat >&2; exit 1",
        r#"printf %s '\u00e9\"hush' >&2; exit 1"#,
        r#"printf %s '{"account": "a", "machines": "é\"hush"}'"#,
    ] {
        fs_err::write(folder.path().join("list"), script).unwrap();
        let failed = sandbox.muster(&sweep("{ auth_data: { match: { type: odd }, file: auth.yaml } }"));
        assert!(failed.stderr.contains("***") && !failed.stderr.contains("hush"), "{failed}");
    }
}
