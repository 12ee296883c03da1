//! The page "A cluster of existing machines": every command does what it says.

use std::process::Command;

use muster_testkit::guide::{blocks, missing};
use muster_testkit::{Running, Sandbox, SshHosts};

#[test]
fn every_command_of_the_guide_does_what_the_page_says() {
    let hosts = SshHosts::with_program(3, &crate::program());
    let page = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/guides/existing-machines.md");
    let page = fs_err::read_to_string(page).unwrap();
    let _inside = hosts.enter();
    let sandbox = Sandbox::new(crate::program());
    let blocks = blocks(&page);
    for (at, block) in blocks.iter().enumerate() {
        let promised = blocks.get(at + 1).filter(|next| next.info == ["text"]).map_or("", |next| next.text.as_str());
        match block.info.as_slice() {
            ["yaml", file] => drop(sandbox.write(file.strip_prefix("file=").unwrap(), &block.text)),
            ["sh"] => {
                let printed = Running::start(shell(&sandbox, &hosts, &block.text)).wait().success();
                assert_eq!(missing(promised, &printed), None, "{printed}");
            }
            _ => {}
        }
    }
}

/// In the folder of the cluster file, with `muster` on the path, and with the settings of ssh that know the hosts.
fn shell(sandbox: &Sandbox, hosts: &SshHosts, commands: &str) -> Command {
    let program = sandbox.program().parent().unwrap().display().to_string();
    let like = sandbox.command::<&str>(&[]);
    let environment = like.get_envs().filter_map(|(name, value)| Some((name, value?)));
    let mut bash = Command::new("bash");
    bash.args(["-euo", "pipefail", "-c", commands]).current_dir(sandbox.work()).env_clear().envs(environment);
    bash.env("PATH", format!("{program}:{}", std::env::var("PATH").unwrap())).env("MUSTER_SSH_CONFIG", hosts.config());
    bash
}
