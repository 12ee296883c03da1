//! The page "A cluster of existing machines": every command does what it says.

use muster_testkit::{Sandbox, SshHosts, guide};

#[test]
fn every_command_of_the_guide_does_what_the_page_says() {
    let hosts = SshHosts::with_program(3, &crate::program());
    let page = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/guides/existing-machines.md");
    let page = fs_err::read_to_string(page).unwrap();
    let _inside = hosts.enter();
    let sandbox =
        Sandbox::new(crate::program()).with_variable("MUSTER_SSH_CONFIG", hosts.config().display().to_string());
    guide::run(&sandbox, &page);
}
