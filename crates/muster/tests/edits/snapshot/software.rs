//! Asks the software that runs on a used host what it does, whatever its files say.

use std::io;
use std::path::Path;
use std::process::Command;

use muster_testkit::Running;

use super::{Facts, Machine};

const QUESTIONS: &str = include_str!("software.sh");
/// The account to which the feature `real-logins` gives the owner's key.
const ACCOUNT: &str = "carol";

/// Fails while nginx changes its configuration. This thread must be in the owner's network.
pub(super) fn read(machine: &Machine, ssh_config: &Path, facts: &mut Facts) -> io::Result<()> {
    let output = machine.run(QUESTIONS);
    if output.code != 0 {
        return Err(io::Error::other(output.to_string()));
    }
    for fact in output.stdout.lines() {
        facts.add(fact.to_owned(), []);
    }

    if facts.0.contains_key(&format!("user {ACCOUNT}")) {
        let mut ssh = Command::new("ssh");
        ssh.arg("-F").arg(ssh_config).args(["-oBatchMode=yes", "-l", ACCOUNT, &machine.node.replace('-', "")]);
        ssh.arg("echo sshd; sudo --non-interactive echo sudo");
        for program in Running::start(ssh).wait().stdout.lines() {
            facts.add(format!("admitted {ACCOUNT} by {program}"), []);
        }
    }
    Ok(())
}
