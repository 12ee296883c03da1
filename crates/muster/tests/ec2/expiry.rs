//! No expiry fails silently because of missing credentials.

use muster_testkit::ec2::Ec2Server;
use muster_testkit::{Output, Running};

use crate::{User, assert_says};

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
    assert_says(&muster("up").success(), "warning: expiry cannot credentials");
    for command in ["ls", "status"] {
        assert_says(&muster(command), "credentials");
    }
    muster("down --yes").success();
    user.assert_nothing_left();
}
