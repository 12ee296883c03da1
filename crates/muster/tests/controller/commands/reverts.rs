//! The way back to an earlier version: the checks of recipes, published ports, and healing.

use std::io::Read as _;
use std::net::TcpStream;

use muster_provider::{Publication, Tags};
use muster_testkit::{Output, PATIENCE, Sandbox, free_port, require_nodes, wait_for};

use crate::healing::{HEALED_WITHIN, machines, outside};
use crate::{Serving, new_sandbox};

const RECIPE: &str = "\
files: { /etc/app: { source: app } }
reload: [{ name: app, files: [/etc/app], command: 'grep -qv bad /etc/app' }]
";
const REFUSAL: &str = r#"[ "$MUSTER_REASON" != revert ] ||
  echo "refuse: $(cat "$MUSTER_OLD/files/etc/app") to $(cat "$MUSTER_NEW/files/etc/app")"
"#;
const SERVER: &str = r#"use IO::Socket::INET;
my $server = IO::Socket::INET->new(LocalPort => 8080, Listen => 5) or die;
exit if fork;
while (my $client = $server->accept) { print $client "hello" }
"#;

fn sandbox_with_recipe() -> Sandbox {
    require_nodes();
    let sandbox = new_sandbox();
    sandbox.write("recipes/app/recipe.yaml", RECIPE);
    sandbox
}

fn run(sandbox: &Sandbox, line: &str) -> Output {
    sandbox.muster(&line.split(' ').collect::<Vec<_>>())
}

/// `group` has further settings of the group.
fn up(sandbox: &Sandbox, content: &str, group: &str) -> Output {
    sandbox.write("recipes/app/app", content);
    let groups = format!("{{ web: {{ recipe: app, {group} }} }}");
    sandbox.write("cluster.yaml", &format!("cluster: lab\ngroups: {groups}\n"));
    run(sandbox, "up --yes")
}

fn content(sandbox: &Sandbox) -> String {
    run(sandbox, "exec web-1 -- cat /etc/app").stdout
}

#[track_caller]
fn assert_fails(output: &Output, text: &str) {
    assert!(output.code != 0 && output.to_string().contains(text), "no failure with `{text}`: {output}");
}

#[test]
fn a_rollback_asks_the_installed_check_and_can_overrule_it() {
    let sandbox = sandbox_with_recipe();
    up(&sandbox, "one", "").success();
    sandbox.write("recipes/app/recipe.yaml", &format!("{RECIPE}check: {{ source: check.sh }}\n"));

    let cases = [
        ("two", REFUSAL, "refuses the way back: two to one"),
        ("bad", REFUSAL, "refuses the way back: bad to one"),
        ("three", "[ $MUSTER_REASON != revert ]", "the risk of the way back is unknown"),
    ];
    for (edit, check, objection) in cases {
        sandbox.write("recipes/app/check.sh", check);
        assert_eq!(up(&sandbox, edit, "").code == 0, edit != "bad");
        assert_fails(&run(&sandbox, "rollback 1 --yes"), objection);
        assert_eq!(content(&sandbox), edit);

        run(&sandbox, "rollback 1 --yes --allow-destroy web-1").success();
        assert_eq!(content(&sandbox), "one");
    }

    sandbox.write("recipes/app/check.sh", "echo interrupts_work: ends 3 jobs");
    up(&sandbox, "four", "").success();
    up(&sandbox, "five", "").success();
    assert_eq!(run(&sandbox, "rollback --dry-run").success().stdout.matches("ends 3 jobs").count(), 1);
    assert_fails(&run(&sandbox, "rollback 1"), "ends 3 jobs");
    run(&sandbox, "rollback 1 --yes").success();
}

/// `None` if the port is closed.
fn greeting(port: u16) -> Option<String> {
    let mut stream = TcpStream::connect(("127.0.0.1", port)).ok()?;
    stream.set_read_timeout(Some(PATIENCE)).unwrap();
    let mut text = String::new();
    stream.read_to_string(&mut text).unwrap();
    Some(text)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_revert_restores_published_ports_without_ended_access() {
    let sandbox = sandbox_with_recipe();
    let [removed, restricted, added] = std::array::from_fn(|_| free_port());
    let public = |port: u16, target: u16| format!("{{ port: '{port}:{target}', anyone: true }}");
    up(&sandbox, "one", &format!("publish: [{}, {}]", public(removed, 8080), public(restricted, 8080))).success();
    sandbox.muster(&["exec", "web-1", "--", "sh", "-c", "perl -e \"$0\" </dev/null >/dev/null 2>&1", SERVER]).success();

    let failed = up(&sandbox, "bad", &format!("publish: ['{restricted}:8080', {}]", public(added, 8081)));
    assert_fails(&failed, &format!("port {removed} stays closed to other users"));
    assert_eq!([removed, restricted].map(|port| greeting(port).unwrap()), ["hello"; 2]);
    assert_eq!(greeting(added), None);

    // A killed run leaves its port open like this.
    let provider = outside(&sandbox, "lab").await;
    let left = [Publication { port: added, target: 8081, anyone: true, tags: Tags::new() }];
    provider.capabilities().port_forwarding.unwrap().publish(&left).await.unwrap();
    let status = run(&sandbox, "status --json");
    assert!(status.stdout.contains("the current version does not publish it"), "{status}");

    run(&sandbox, "start").success();
    assert_fails(&run(&sandbox, "rollback"), "for all users of this machine");
    run(&sandbox, "rollback --yes").success();
    assert_eq!(greeting(added), None);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_running_controller_replaces_a_lost_node_with_the_former_version() {
    let sandbox = sandbox_with_recipe();
    up(&sandbox, "one", "count: 3").success();
    let serving = Serving::start(&sandbox, &[]);
    assert_fails(&up(&sandbox, "bad", "count: 3"), "version 2 was not applied");

    let provider = outside(&sandbox, "lab").await;
    run(&sandbox, "exec web-1 -- touch /srv/old").success();
    let lost = machines(&*provider).await.remove(0);
    provider.destroy(&lost.id).await.unwrap();
    let found = wait_for("the new machine", HEALED_WITHIN, || Some(content(&sandbox)).filter(|it| !it.is_empty()));
    assert_eq!(found, "one");
    wait_for("all nodes", HEALED_WITHIN, || (run(&sandbox, "status").code == 0).then_some(()));
    run(&sandbox, "exec web-1 -- test ! -e /srv/old").success();
    serving.end().success();
}
