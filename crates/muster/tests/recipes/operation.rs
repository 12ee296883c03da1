//! What recipes do when nodes come, change and go: published values, `once`, hooks, turns, and the check of the cluster.

use muster_testkit::{Sandbox, program, require_nodes};

/// All nodes write what happens into one log.
const RECIPE: &str = r#"
name: ring
vars: { release: { type: text, default: one } }
shared_folders: { /srv/log: }
roles:
  head:
    publish:
      token: { command: "test -e /etc/token || cat /proc/sys/kernel/random/uuid > /etc/token; cat /etc/token" }
    cluster_health:
      command: "echo {{ role_members('member') | length }} members answer; test ! -e /srv/log/split"
      timeout: 3s
  member:
    needs: [head]
    one_at_a_time: true
    files:
      /etc/token: { template: token.j2, mode: "0600" }
      /etc/release: { template: release.j2 }
    reload:
      - { name: token, files: [/etc/token], command: cat /etc/token }
      - name: release
        files: [/etc/release]
        command: mkdir /srv/log/busy && sleep 0.1 && rmdir /srv/log/busy && echo start {{ node.name }} >> /srv/log/all && ! grep bad /etc/release
    once:
      schema: { command: "echo once {{ node.name }} >> /srv/log/all" }
    hooks:
      join: { command: "echo join {{ node.name }} >> /srv/log/all" }
      stop: { command: "echo stop {{ node.name }} $MUSTER_REASON >> /srv/log/all" }
      leave: { command: "echo leave {{ node.name }} $MUSTER_REASON >> /srv/log/all" }
      left: { on: head, command: "echo left {{ node.name }} $MUSTER_REASON >> /srv/log/all" }
"#;
const CLUSTER: &str =
    "cluster: ring\ngroups:\n  head: { recipe: ring/head }\n  m: { recipe: [ring/member, hello], count: 2..3 }\n";

fn prepared_sandbox() -> Sandbox {
    let sandbox = Sandbox::new(program!());
    sandbox.write("recipes/ring/recipe.yaml", RECIPE);
    sandbox.write("recipes/ring/token.j2", "{{ published('head', 'token') }}\n");
    sandbox.write("recipes/ring/release.j2", "{{ vars.release }}\n");
    sandbox.write("cluster.yaml", CLUSTER);
    sandbox
}

fn shell(sandbox: &Sandbox, node: &str, script: &str) -> String {
    sandbox.muster(&["exec", node, "--", "sh", "-ec", script]).success().stdout
}

/// The lines since the last call.
fn happened(sandbox: &Sandbox) -> String {
    shell(sandbox, "head-1", "cat /srv/log/all; : > /srv/log/all").trim().replace('\n', ", ")
}

#[test]
fn published_values_follow_the_machine_and_are_not_shown() {
    require_nodes();
    let sandbox = prepared_sandbox();
    let up = sandbox.muster(&["up", "--jsonl"]).success();
    let token = shell(&sandbox, "head-1", "cat /etc/token");
    assert_eq!(shell(&sandbox, "m-2", "cat /etc/token; test -e /etc/hello"), token);
    assert!(up.stdout.contains("<secret>") && up.stdout.contains("2 members answer"), "{up}");
    for said in [up, sandbox.muster(&["file", "render"]).success(), sandbox.muster(&["logs"]).success()] {
        assert!(!said.stdout.contains(token.trim()), "{said}");
    }
    sandbox.muster(&["plan", "--detailed-exitcode"]).success();
    sandbox.muster(&["node", "replace", "head-1", "--yes"]).success();
    let renewed = shell(&sandbox, "head-1", "cat /etc/token");
    assert_ne!(renewed, token);
    assert_eq!(shell(&sandbox, "m-1", "cat /etc/token"), renewed);
    // A value that changes on the same machine is passed on when its node is configured.
    shell(&sandbox, "head-1", "echo rotated-token > /etc/token");
    sandbox.write("cluster.yaml", &CLUSTER.replace("ring/head }", "ring/head, files: { /etc/other: text } }"));
    sandbox.muster(&["up"]).success();
    assert_eq!(shell(&sandbox, "m-2", "cat /etc/token"), "rotated-token\n");
    shell(&sandbox, "head-1", "touch /srv/log/split");
    let split = sandbox.muster(&["up"]).exits(3);
    assert!(
        format!("{split}").contains("the check of the whole cluster did not pass within 3 s: 2 members"),
        "{split}"
    );
}

#[test]
fn nodes_take_turns_and_hooks_know_the_reason() {
    require_nodes();
    let sandbox = prepared_sandbox();
    let run = |words: &str| {
        sandbox.muster(&words.split(' ').chain(["--yes"]).collect::<Vec<_>>()).success();
        happened(&sandbox)
    };
    assert_eq!(run("up"), "start m-1, once m-1, join m-1, start m-2, join m-2");
    assert_eq!(run("scale m=3"), "start m-3, join m-3");
    let replaced = |node: &str| format!("leave {node} replace, left {node} replace, start {node}, join {node}");
    assert_eq!(run("node replace @m --allow-destroy=@m"), ["m-1", "m-2", "m-3"].map(replaced).join(", "));
    assert_eq!(run("node reboot m-2"), "stop m-2 reboot");
    sandbox.muster(&["stop"]).success();
    assert_eq!(run("start"), "stop m-3 shutdown, stop m-2 shutdown, stop m-1 shutdown");
    sandbox.write("cluster.yaml", &format!("{CLUSTER}vars: {{ ring/release: bad }}\n"));
    sandbox.muster(&["up"]).exits(3);
    assert_eq!(happened(&sandbox), "start m-1, start m-1", "a bad change is reverted, and reaches no other node");
    sandbox.write("cluster.yaml", &format!("{CLUSTER}vars: {{ ring/release: two }}\n"));
    assert_eq!(run("up").matches("start").count(), 3);
    assert_eq!(run("scale m=2"), "leave m-3 remove, left m-3 remove");
}

#[test]
fn mistakes_are_reported_before_anything_is_created() {
    let sandbox = prepared_sandbox();
    let refused = |words: &str| {
        let output = sandbox.muster(&["validate"]).exits(65);
        assert!(output.stderr.contains(words), "{words}: {output}");
    };
    let other = |recipe: &str| sandbox.write("recipes/hello/recipe.yaml", recipe);
    other("vars: { release: { default: 1 } }\nreload: [{ name: token, files: [/etc/token], command: \"true\" }]\n");
    refused("`ring/member` and `hello` both use the reload `token`");
    sandbox.write("cluster.yaml", &format!("{CLUSTER}vars: {{ release: two }}\n"));
    refused("as in `hello/release`");
    sandbox.write("cluster.yaml", CLUSTER);
    other("cloud_init: { runcmd: [\"echo {{ published('head', 'token') }}\"] }\n");
    refused("only a role that needs `head` can use its values");
    other("units: { web: { before: \"echo {{ vars.nothing }}\" } }\n");
    refused("nothing");
    other("pip: { \"/opt/my app\": [six] }\nhooks: { left: { command: \"true\" } }\n");
    refused("`/opt/my app` cannot be an entry of `pip`");
    refused("the hook `left` cannot run on the node itself");
    other("name: hello\n");
    sandbox.write("recipes/ring/token.j2", "{{ published('head', 'tokn') }}\n");
    refused("did you mean `token`?");
    sandbox.write("recipes/ring/recipe.yaml", &RECIPE.replace("echo join", "echo {{ published('head', 'token') }}"));
    refused("checks and hooks cannot use published values");
}
