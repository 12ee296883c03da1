//! Gives used hosts the traits in which other systems differ from Debian. That finds faults, but does not test those systems.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use super::SshHosts;
use crate::{Running, Sandbox, debian};

const COMMON: &str = "chrony,needrestart,nftables,ufw,unattended-upgrades";
const OF_RED_HAT: &str = "createrepo-c,dnf,firewalld,rpm";
const IN_RUST: &str = "rust-coreutils,sudo-rs";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Imitation {
    Ubuntu2204,
    Ubuntu2404,
    Ubuntu2604,
    /// The same on Debian's testing release, whose programs are newer than Ubuntu's. It changes daily, so only soaks use it.
    Ubuntu2604OnTesting,
    Rocky9,
    Hardened,
}

impl SshHosts {
    /// Hosts like those of [`Self::used`], with these packages of Debian instead of its services.
    pub fn imitating(system: Imitation, count: u8, packages: &[&str], program: &Path) -> Self {
        let (function, image, own) = match system {
            Imitation::Ubuntu2204 => ("ubuntu_22_04", Some("debian-12"), None),
            Imitation::Ubuntu2404 => ("ubuntu_24_04", Some("debian-12"), None),
            Imitation::Ubuntu2604 => ("ubuntu_26_04", Some("debian-13"), Some(IN_RUST)),
            Imitation::Ubuntu2604OnTesting => ("ubuntu_26_04", None, Some(IN_RUST)),
            Imitation::Rocky9 => ("rocky_9", Some("debian-12"), Some(OF_RED_HAT)),
            Imitation::Hardened => ("hardened", Some("debian-12"), None),
        };
        let packages = [&[COMMON], own.as_slice(), packages].concat().join(",");
        let layers = || match image {
            Some(image) => debian::layers_of(image, &Sandbox::new(program).with_images(), &packages),
            None => testing_release(&packages),
        };
        Self::with_system(count, program, layers, &format!("{}\n{function}", script("traits.sh")))
    }
}

fn script(name: &str) -> String {
    fs_err::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join("src/ssh_hosts").join(name))
        .expect("it is part of the sources")
}

fn testing_release(packages: &str) -> String {
    let mut build = Command::new("sh");
    build.args(["-c", &script("testing_release.sh"), "sh"]).arg(crate::images().join("testing")).arg(packages);
    Running::start(build).wait_within(Duration::from_mins(30)).success().stdout.trim().to_owned()
}
