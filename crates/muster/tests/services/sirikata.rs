//! The commands of sirikata-cluster, on hosts with a real sshd.

use std::os::unix::process::CommandExt as _;

use muster_testkit::{Running, Sandbox, SshHosts, assert_says, program, stripped};

#[test]
#[ignore = "soak long"]
fn an_adhoc_cluster_runs_services() {
    let program = stripped(program!(), env!("CARGO_TARGET_TMPDIR"));
    let hosts = SshHosts::with_program(3, &program);
    let _inside = hosts.enter();
    let sandbox = Sandbox::new(program).with_variable("MUSTER_SSH_CONFIG", hosts.config().display().to_string());
    let adhoc = |line: &str| {
        let mut command = sandbox.command(&format!("adhoc {line}").split(' ').collect::<Vec<_>>());
        command.arg0("sirikata-cluster");
        Running::start(command).wait()
    };
    adhoc(r#"create world root /opt/sirikata /var/tmp /tmp n2 n1 {"dns_name":"n3","capabilities":"redis"}"#).success();
    let nodes = adhoc("members info world").success().any_json();
    assert_eq!((nodes[0]["id"].as_str(), nodes[2]["capabilities"].as_str()), (Some("n2"), Some("redis")));
    let space =
        sandbox.write("space", "#!/bin/sh\nsleep 1000 &\necho $! >${1#--pid-file=}\necho \"$PWD $2\" >space.out\n");
    let pack = ["--mode=755", "-cjf", "sirikata.tar.bz2", "space"];
    assert!(
        std::process::Command::new("tar").args(pack).current_dir(space.parent().unwrap()).status().unwrap().success()
    );
    adhoc("sync sirikata world sirikata.tar.bz2").success();
    assert_says(
        &adhoc("add service world space 1 /opt/sirikata/space --pid-file=PIDFILE FQDN").success(),
        "runs on n1-1",
    );
    assert_says(
        &adhoc("node ssh world n1 cat /var/tmp/space.out").success(),
        &format!("/var/tmp {}", hosts.run("n1", "hostname")),
    );
    adhoc("add service world pause any --force-daemonize=true --user=nobody -- /bin/sleep 1000").success();
    adhoc("service status world pause").success();
    let services = || sandbox.muster(&["service", "ls", "-c", "world", "--json"]).success().json()["services"].clone();
    let before = services();
    assert_says(&sandbox.muster(&["stop", "world"]).exits(1), "does not shut down hosts");
    assert_eq!(services(), before);
    adhoc("remove service world pause").success();
    assert_says(&adhoc("service status world pause").exits(64), "no service `pause`");
    assert_says(&adhoc("add service world bad any sleep 1").exits(64), "absolute path");
    adhoc("destroy world").success();
    assert_eq!(
        hosts.run("n1", "pgrep -r R,S,D -f 'sleep 100[0]'; ls -d /run/muster-services 2>/dev/null; true").trim(),
        ""
    );
    // Guards of units that no agent has removed go with the agent.
    adhoc("create again root /opt/sirikata /var/tmp /tmp n1").success();
    let folder = "/etc/systemd/system/mail.service.d";
    hosts.run("n1", &format!("mkdir -p {folder} && cd {folder} && touch site.conf muster-service-mail-guard.conf"));
    adhoc("destroy again").success();
    assert_eq!(hosts.run("n1", &format!("ls {folder}")).trim(), "site.conf");
}
