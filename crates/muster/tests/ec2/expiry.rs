//! No expiry fails silently because of missing credentials, and none outlasts a change of the owner.

use muster_testkit::ec2::Ec2Server;
use muster_testkit::guide::assert_lines;
use muster_testkit::{Output, PATIENCE, Running, wait_for};

use crate::User;

impl User {
    fn with_keys_in_variables(&self, words: &str) -> Output {
        let mut command = self.sandbox.command(&words.split(' ').collect::<Vec<_>>());
        command.env("AWS_ACCESS_KEY_ID", Ec2Server::KEY_ID).env("AWS_SECRET_ACCESS_KEY", Ec2Server::SECRET);
        command.env("AWS_EC2_METADATA_DISABLED", "true");
        Running::start(command).wait()
    }
}

#[test]
fn an_expiry_without_credentials_is_reported_and_does_not_block_down() {
    let user = User::with_image();
    user.sandbox.write("../home/.aws/credentials", "");
    user.file("expires: 1s\ngroups: { web: {} }");
    let muster = |words| user.with_keys_in_variables(words);
    assert_lines(&muster("up").success(), "warning: expiry cannot credentials");
    for command in ["ls", "status"] {
        assert_lines(&muster(command), "credentials");
    }
    muster("down --yes").success();
    user.assert_nothing_left();
}

#[test]
fn neither_the_previous_owner_nor_its_expiry_removes_a_restored_cluster_that_is_stopped() {
    let user = User::with_image();
    user.file("groups: { web: {} }");
    for command in ["up", "state backup saved", "up --expires 1h"] {
        user.muster(command).success();
    }
    let old_state = rusqlite::Connection::open(user.sandbox.state().join("muster.db")).unwrap();
    user.sandbox.use_state_home("other");
    user.muster("state restore saved").success();
    assert!(!user.instance("web-1").tags.contains_key("muster.expires"));
    for command in ["node replace web-1 --yes", "stop"] {
        user.muster(command).success();
    }
    user.sandbox.use_state_home("state");
    for command in ["down --yes", "up --yes", "stop", "extend 1m", "volume rm data --yes", "service add clock -- true"]
    {
        assert_lines(&user.muster(command).exits(5), "another owner");
    }
    let expire = "UPDATE cluster SET record = json_set(record, '$.term.ends_at', '2026-01-01T00:00:00Z')";
    assert_eq!(old_state.execute(expire, []), Ok(1));
    let reaper = fs_err::read(user.sandbox.state().join("reaper.lock")).unwrap();
    let pid = serde_json::from_slice::<serde_json::Value>(&reaper).unwrap()["pid"].to_string();
    assert!(std::process::Command::new("kill").args(["-USR1", &pid]).status().unwrap().success());
    wait_for("the refusal of the expiry", PATIENCE, || {
        user.muster("ls").to_string().contains("another owner").then_some(())
    });
    user.muster("down --yes --give-up").success();
    assert_eq!(user.instance("web-1").state(), "stopped");
    user.sandbox.use_state_home("other");
    user.muster("down --yes").success();
    user.assert_nothing_left();
}
