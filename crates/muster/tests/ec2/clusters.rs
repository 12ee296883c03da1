//! Clusters on the test server, with the whole program as client and agent.

use std::process::Command;
use std::time::Duration;

use muster_testkit::ec2::{Ec2Server, Resource};
use muster_testkit::guide::assert_lines;
use muster_testkit::wait_for;
use muster_testkit::{PATIENCE, scenarios};

use crate::{User, new_sandbox};

scenarios! {
    "clusters.scenarios.md":
    listing_local_images_needs_no_account,
}

#[test]
#[ignore = "soak long"]
fn the_security_group_admits_a_hub_only_while_there_is_one() {
    let user = User::with_image();
    user.file("vpn: { hub: gate }\ngroups:\n  gate:\n  inner:\n    ec2: { public_ip: false }");
    assert_lines(&user.muster("up").success(), "allow TCP 7380, UDP 7380 from 0.0.0.0/0");
    user.muster("plan --detailed-exitcode").success();
    assert_lines(&user.muster("vpn status").success(), "inner-1 172.28.240.2 through gate-1");
    user.file("groups:\n  gate:\n  inner:\n    ec2: { public_ip: false }");
    assert_lines(&user.muster("up --yes").success(), "no longer allow TCP 7380, UDP 7380");
}

#[test]
#[ignore = "soak long"]
fn private_nodes_get_their_agent_through_a_public_one_and_no_secret_leaks() {
    const PASSWORD: &str = "a-password-of-the-cluster";
    let user = User::new();
    user.cloud.model().boot = Duration::from_secs(1);
    user.sandbox.write("password", PASSWORD);
    user.file(
        "secrets: { password: 'file:password' }\ngroups:\n  head:\n  inner:\n    ec2: { public_ip: false }\n    \
         files: { /srv/password: { content: '{{ secrets.password }}' } }",
    );
    // The first command is killed when machines exist that have no agent yet.
    let first = user.sandbox.start(&["up"]);
    wait_for("running machines", PATIENCE, || {
        user.cloud.model().node("inner-1").filter(|found| found.state() == "running")
    });
    first.kill();
    let mut command = user.sandbox.command(&["up"]);
    command.env("MUSTER_LOG", "debug");
    let (second, mut seen) = (muster_testkit::Running::start(command), Vec::new());
    while second.is_running() {
        seen.extend(
            fs_err::read_dir("/proc")
                .unwrap()
                .flatten()
                .filter_map(|entry| fs_err::read(entry.path().join("cmdline")).ok()),
        );
        std::thread::sleep(Duration::from_millis(100));
    }
    seen.push(second.wait().success().stderr.into_bytes());
    assert_eq!(user.cloud.model().instances().count(), 2);
    let user_data = user.muster("exec inner-1 -- cat /run/user-data").success().stdout;
    assert!(
        user_data.contains("token_sha256") && !user_data.contains("[redacted]") && !user_data.contains("PRIVATE"),
        "{user_data}"
    );
    seen.extend(
        [user_data, format!("{:?}", user.instance("inner-1")), user.muster("logs").success().stdout]
            .map(String::into_bytes),
    );
    let seen = String::from_utf8_lossy(&seen.concat()).into_owned();
    assert!(!seen.contains(PASSWORD) && !seen.contains(Ec2Server::SECRET));
    let stored = Command::new("grep").args(["-rlF", Ec2Server::SECRET]).arg(user.sandbox.state()).output().unwrap();
    assert_eq!(stored.status.code(), Some(1), "{stored:?}");

    // The public address changes, and the data stays.
    for command in ["stop --yes", "start", "node reboot inner-1 --yes", "exec inner-1 -- test -s /srv/password"] {
        user.muster(command).success();
    }
    assert_eq!(user.muster("exec inner-1 -- hostname").success().stdout, "inner-1\n");
    user.muster("down --yes").success();
    user.assert_nothing_left();
}

#[test]
fn the_preflight_shows_all_problems_and_creates_nothing() {
    let user = User::new();
    user.cloud.model().forbidden.insert("RunInstances");
    user.file("groups:\n  many: { count: 201 }\n  odd: { image: debian-3, size: m6i.large, ec2: { key_name: lost } }");
    assert_lines(
        &user.muster("up"),
        "ok credentials `default` 111122223333 test-1\nFAILED permissions\nfix: `ec2:RunInstances`\nFAILED image `debian-3`\n\
         FAILED key `lost`\nFAILED m6i.large offered\nFAILED addresses 202 200\nFAILED quota 404 256\nok clock agrees",
    );
    user.assert_nothing_left();
}

#[test]
fn sweep_finds_everything_from_the_account_and_spares_clusters_of_others() {
    let user = User::with_image();
    user.cloud.machines().route_private();
    user.file("ec2: { spot: true, public_ip: false }\ngroups: { web: }");
    assert_lines(&user.muster("up").success(), "no node gets a public `jump`");
    assert_lines(&user.muster("state sweep --provider ec2 --yes").success(), "in use;\nNothing to remove.");

    // Another account has no such machines, which must not look like a finished removal.
    let own = std::mem::take(&mut *user.cloud.model());
    user.cloud.model().account = "444455556666";
    assert_lines(&user.muster("down --yes"), "credentials belong to 444455556666");
    *user.cloud.model() = own;

    let tags = user.instance("web-1").tags;
    for (kind, id) in [("address", "eipalloc-1"), ("key-pair", "key-2"), ("volume", "vol-1")] {
        let mut resource = Resource::given(kind, id, &[]);
        (resource.tags, resource.created) = (tags.clone(), Some(Duration::ZERO));
        user.cloud.model().resources.push(resource);
    }
    fs_err::remove_dir_all(user.sandbox.state()).unwrap();
    let found = user.muster("state sweep --provider ec2 --dry-run --json").exits(2).json();
    assert_eq!(found["found"][0]["resources"].as_array().unwrap().len(), user.cloud.model().leftovers().len());
    let colleague = new_sandbox();
    user.cloud.configure(&colleague);
    assert_lines(
        &colleague.muster(&["state", "sweep", "--provider", "ec2", "--yes"]).success(),
        "another machine\nNothing to remove.",
    );
    let sweep = ["state", "sweep", "--provider", "ec2", "--yes", "--scope", &tags["muster.scope"]];
    user.cloud.model().forbidden.insert("ReleaseAddress");
    assert_lines(&colleague.muster(&sweep).exits(1), "address eipalloc-1: UnauthorizedOperation");
    user.cloud.model().forbidden.clear();
    colleague.muster(&sweep).success();
    user.assert_nothing_left();
}

#[test]
fn expiry_and_firewall_follow_the_file_and_an_expired_machine_stops_by_itself() {
    const TAG: &str = "muster.expires";
    let user = User::with_image();
    user.file("expires: 1h\ngroups: { web:, xen: }");
    user.muster("up").success();
    let first = user.instance("web-1");
    // As the release before has left a machine with an expiry.
    user.cloud.model().find(&first.id).unwrap().set("shutdown", "terminate");
    let documents = rusqlite::Connection::open(user.sandbox.state().join("documents.db")).unwrap();
    assert_ne!(documents.execute("DELETE FROM document WHERE name LIKE '%keeps-disks'", []).unwrap(), 0);
    user.muster("extend 2h").success();
    assert_eq!(user.instance("web-1").get("shutdown"), "stop");
    assert!(user.instance("web-1").tags[TAG] > first.tags[TAG]);
    user.muster("extend --forever").success();
    assert!(!user.instance("web-1").tags.contains_key(TAG));
    user.file("expires: 1h\nec2: { allow_from: 10.91.0.1/24 }\ngroups: { web:, xen: }");
    user.muster("up --yes").success();
    let rules: String = user.cloud.model().resources.iter().flat_map(|found| found.rules.clone()).collect();
    assert!(rules.contains("10.91.0.0/24") && !rules.contains("0.0.0.0/0"), "{rules}");

    // A mistake in the file is found before the machine is replaced.
    user.file("expires: 1h\ngroups: { web: { image: ami-typo }, xen: }");
    assert_lines(&user.muster("up --yes"), "FAILED image");
    assert_eq!(user.muster("status --json").json()["nodes"][0]["addresses"][1], first.get("ipAddress"));

    // Old types such as t2 have other DMI data, and some images lack curl.
    user.muster("exec xen-1 -- rm /usr/bin/curl").success();
    let xen = user.instance("xen-1").id;
    for (name, text) in [("sys_vendor", "Xen\n"), ("bios_version", "4.11.amazon\n")] {
        fs_err::write(user.cloud.machines().root(&xen).join("sys/class/dmi/id").join(name), text).unwrap();
    }
    for id in [first.id, xen] {
        // A boot makes it read the time at once.
        user.cloud.model().find(&id).unwrap().tags.insert(TAG.to_owned(), "2020-01-01T00:00:00Z".to_owned()).unwrap();
        user.cloud.model().change("RebootInstances", &id).unwrap();
    }
    wait_for("the machines to stop", PATIENCE, || {
        ["web-1", "xen-1"].iter().all(|node| user.instance(node).get("instanceState/name") == "stopped").then_some(())
    });
    user.muster("down --yes").success();
    user.assert_nothing_left();
}

#[test]
#[ignore = "soak long"]
fn a_built_image_has_the_agent_which_came_through_the_bucket() {
    let user = User::new();
    user.file("ec2: { bucket: programs }\ngroups: { web: { count: 2 } }");
    let image = user.muster("image build -f cluster.yaml --json").success().json()["images"][0]["id"].clone();
    assert_eq!(user.cloud.model().leftovers().len(), 2, "only the image and its snapshot stay");
    assert_eq!(user.muster("image build --provider ec2 --json").success().json()["images"][0]["id"], image);
    user.muster("up").success();
    assert_eq!(user.instance("web-2").get("imageId"), image);
    assert_eq!(["PUT object", "GET object"].map(|call| user.cloud.model().calls[call]), [1, 1]);
    assert_lines(&user.muster("image rm --provider ec2 ami"), "is used by");
    user.muster("down --yes").success();
    user.muster("image prune --provider ec2 --yes").success();
    user.assert_nothing_left();
}

#[test]
fn an_interruption_notice_drains_and_replaces_the_node() {
    let user = User::with_image();
    user.file("groups: { hand: { worker: true, ec2: { spot: true } } }");
    user.muster("up").success();
    let first = user.instance("hand-1").id;
    user.cloud.model().interrupt(&first);
    let controller = user.sandbox.start(&["serve", "--listen", "127.0.0.1:0"]);
    wait_for("a new machine", PATIENCE, || user.cloud.model().node("hand-1").filter(|found| found.id != first));
    assert_eq!(user.muster("task submit --wait -- hostname").success().stdout, "hand-1\n");
    assert_lines(&user.muster("logs").success(), "hand-1: drain: done");
    controller.kill();
}

#[test]
fn port_22_is_enough_and_a_slow_api_only_delays_commands() {
    let user = User::with_image();
    let environment = user.cloud.machines().image(Some("ami-agent")).join("etc/environment");
    let firewall = "ip rule add sport 7374 to 10.91.0.1 blackhole\n";
    fs_err::write(&environment, fs_err::read_to_string(&environment).unwrap() + firewall).unwrap();
    user.file("groups: { web: }");
    user.muster("up").success();
    // The server does not answer for longer than a connection to an agent may take.
    let model = user.cloud.model();
    let command = user.sandbox.start(&["exec", "web-1", "--", "ip", "rule"]);
    std::thread::sleep(Duration::from_secs(6));
    drop(model);
    assert_lines(&command.wait_within(PATIENCE).success(), "7374 blackhole");
}

#[test]
#[ignore = "soak long"]
fn the_state_has_the_host_keys_for_computers_that_have_never_logged_in() {
    let user = User::with_image();
    user.file("groups: { head: , inner: { ec2: { public_ip: false } } }");
    user.muster("up").success();
    let (id, documents) = (user.instance("head-1").id, user.sandbox.documents().at("clusters/demo/ec2"));
    let (name, file) =
        (format!("host-keys/{id}"), user.sandbox.state().join(format!("clusters/demo/ec2/host-key-{id}")));
    let right = Some(fs_err::read_to_string(&file).unwrap());
    assert_eq!(documents.text(&name).unwrap(), right);
    documents.put(&name, format!("machine {}", documents.text("key.pub").unwrap().unwrap())).unwrap();
    fs_err::remove_file(&file).unwrap();
    // It logs in to head-1.
    assert_lines(&user.muster("exec inner-1 -- true"), "host key");
    fs_err::write(&file, "").unwrap();
    user.muster("exec inner-1 -- true").success();
    assert_eq!(documents.text(&name).unwrap(), Some(fs_err::read_to_string(&file).unwrap()));
    user.muster("down --yes").success();
}

#[test]
fn a_backup_is_restored_under_another_path() {
    let user = User::with_image();
    user.file("groups: { web: }");
    muster_testkit::recovery::survives_the_loss_of_its_state(&user.sandbox);
    user.assert_nothing_left();
}
