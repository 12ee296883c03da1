//! Copies a tree and a large file to real nodes, directly and through a controller.

use std::process::Command;

use muster_testkit::{Sandbox, require_nodes};

use crate::{Serving, new_sandbox, utf8};

const FILE: &str = "cluster: shop\ngroups:\n  web:\n    count: 2\n    \
                    files: { /srv/site: { source: site }, /srv/model: { source: model } }\n";
const CONTENT: &str = r#"
mkdir -p site/pages site/empty
echo first > site/pages/index.html
echo latin > "$(printf 'site/caf\351')"
ln -s pages/index.html site/start
head -c 20000000 /dev/urandom > model"#;
/// Prints the same for the sources and for their copies.
const DESCRIBE: &str = "(find site -printf '%p %y %l\\n' | LC_ALL=C sort; cat site/start site/caf* model) | sha256sum";

fn run(sandbox: &Sandbox, script: &str) -> String {
    let output = Command::new("sh").args(["-ec", script]).current_dir(sandbox.work()).output().unwrap();
    assert!(output.status.success(), "{script}: {output:?}");
    String::from_utf8(output.stdout).unwrap()
}

/// Returns the description of the sources.
fn prepare(sandbox: &Sandbox) -> String {
    sandbox.write("cluster.yaml", FILE);
    run(sandbox, &format!("{CONTENT}\n{DESCRIBE}"))
}

#[track_caller]
fn assert_nodes_have(sandbox: &Sandbox, description: &str) {
    let script = format!("cd /srv; {DESCRIBE}");
    for node in ["web-1", "web-2"] {
        let found = sandbox.muster(&["exec", "-c", "shop", node, "--", "sh", "-c", &script]).success();
        assert!(found.stdout.contains(description.trim()), "{node}: {found}");
    }
}

fn stored_content(sandbox: &Sandbox) -> Vec<String> {
    sandbox.documents().at("clusters/shop").at(muster_store::COPIED_CONTENT).names().unwrap()
}

#[test]
fn copies_are_edited_restored_from_a_backup_and_rolled_back_without_their_sources() {
    require_nodes();
    let sandbox = new_sandbox();
    let first = prepare(&sandbox);
    sandbox.muster(&["plan"]).success();
    assert!(stored_content(&sandbox).is_empty());
    sandbox.muster(&["up"]).success();
    assert_nodes_have(&sandbox, &first);
    sandbox.muster(&["plan", "--detailed-exitcode"]).success();

    let before = stored_content(&sandbox).len();
    let second = run(&sandbox, &format!("echo second > site/pages/index.html; echo new > site/new; {DESCRIBE}"));
    sandbox.muster(&["up", "--yes"]).success();
    assert_nodes_have(&sandbox, &second);
    assert!(stored_content(&sandbox).len() <= before + 4, "the large file is stored once");
    let history = sandbox.muster(&["history", "--diff"]).success();
    assert!(history.stdout.contains("site/pages/index.html"), "{history}");

    sandbox.muster(&["state", "backup", "safe.muster-backup"]).success();
    sandbox.documents().at("clusters/shop").clear().unwrap();
    sandbox.muster(&["state", "restore", "safe.muster-backup"]).success();
    run(&sandbox, "rm -r site model cluster.yaml");
    sandbox.muster(&["exec", "-c", "shop", "web-1", "--", "rm", "/srv/model"]).success();
    sandbox.muster(&["rollback", "-c", "shop", "--yes"]).success();
    assert_nodes_have(&sandbox, &first);

    sandbox.muster(&["down", "shop", "--yes"]).success();
    assert!(stored_content(&sandbox).is_empty());
}

#[test]
fn content_that_nothing_names_is_deleted_after_a_run() {
    require_nodes();
    let sandbox = new_sandbox();
    prepare(&sandbox);
    sandbox.muster(&["up"]).success();
    let content = sandbox.documents().at("clusters/shop").at(muster_store::COPIED_CONTENT);
    let read = |name: String| (content.get(&name).unwrap().unwrap().content, name);
    let former: Vec<_> = stored_content(&sandbox).into_iter().map(read).collect();
    sandbox.muster(&["down", "shop", "--yes"]).success();
    run(&sandbox, "echo second > site/pages/index.html; head -c 1000000 /dev/urandom > model");
    sandbox.muster(&["up"]).success();
    let needed = stored_content(&sandbox);

    // Like the content of a version that is no longer kept.
    for (bytes, name) in former {
        content.put(&name, bytes).unwrap();
    }
    sandbox.write("cluster.yaml", &FILE.replace("files: {", "files: { /srv/note: text,"));
    sandbox.muster(&["up", "--yes"]).success();
    assert_eq!(stored_content(&sandbox), needed);
}

#[test]
fn a_sudo_file_leaves_a_node_that_cannot_get_the_content_of_the_same_edit() {
    require_nodes();
    let sandbox = new_sandbox();
    let file = |files: &str| format!("cluster: shop\ngroups: {{ web: {{ rollout: false, files: {{ {files} }} }} }}\n");
    let on_node = |script: &str| sandbox.muster(&["exec", "web-1", "--", "sh", "-ec", script]).success();
    sandbox.write("cluster.yaml", &file("/etc/sudoers.d/bob: \"bob ALL=(ALL) ALL\\n\""));
    sandbox.muster(&["up"]).success();
    on_node("cd /var/lib/muster/apply; mkdir -p content; mount -t tmpfs -o size=1m small content");

    run(&sandbox, "head -c 2000000 /dev/urandom > model");
    sandbox.write("cluster.yaml", &file("/srv/model: { source: model }"));
    let failed = sandbox.muster(&["up", "--yes"]);
    assert!(failed.stderr.contains("all the same, which ends access"), "{failed}");
    on_node("test ! -e /etc/sudoers.d/bob; test ! -e /srv/model");
}

#[test]
fn copies_reach_the_nodes_through_a_controller() {
    require_nodes();
    let (sandbox, laptop) = (new_sandbox(), new_sandbox());
    let serving = Serving::start(&sandbox, &[]);
    let invited = sandbox.muster(&["operator", "add", "laptop", "--role", "operate"]).success();
    let token = laptop.write("token", &invited.stdout);
    let words = ["--fingerprint", &serving.fingerprint, "--token-file", utf8(&token)];
    laptop.muster(&[&["context", "add", "lab", "--server", &serving.address], &words[..]].concat()).success();

    let first = prepare(&laptop);
    laptop.muster(&["up"]).success();
    assert_nodes_have(&sandbox, &first);
    laptop.muster(&["plan", "--detailed-exitcode"]).success();

    let second = run(&laptop, &format!("echo second > site/pages/index.html; {DESCRIBE}"));
    laptop.muster(&["up", "--yes"]).success();
    assert_nodes_have(&sandbox, &second);
    serving.end().success();
}
