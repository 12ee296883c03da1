//! Units, reloads and software on a used host, with the real systemd, apt, tar and pip.

mod applications;
mod commands;
mod daemons;
mod downloads;
mod late_failures;
mod released;
mod reloads;
mod software;
mod units;
mod urgent_fixes;

use std::process::Command;

use muster_testkit::{Running, wait_for};

use crate::lab::{Lab, PATIENCE};

const UNIT: &str = "[Service]\nExecStart=sleep infinity\n[Install]\nWantedBy=multi-user.target\n";
const VENDOR: &str = "/run/repository/vendor";
const REPOSITORY: &str =
    "repositories: { vendor: { source: 'file:/run/repository/vendor ./', key: key.asc, packages: [engine] } }";

pub(crate) trait Software {
    /// nginx closes its ports a moment after its reload has returned.
    fn wait_for_sites(&self, ports: &str);

    /// Publishes the files of `vendor.sh`, and gives their key to the recipe `tools`.
    fn publish_software(&self);

    /// The keys of a recipe with this version of the archive and of the Python package.
    fn software(&self, version: u8) -> String;
}

impl Software for Lab {
    fn wait_for_sites(&self, ports: &str) {
        wait_for(ports, PATIENCE, || (self.ask("ss -Hltn | grep -o ':808.' | sort") == ports).then_some(()));
    }

    fn publish_software(&self) {
        let folder = self.hosts.repository().folder().join("vendor");
        fs_err::create_dir(&folder).unwrap();
        let mut script = Command::new("sh");
        script.args(["-c", include_str!("vendor.sh")]).current_dir(&folder);
        Running::start(script).wait().success();
        self.sandbox.write("recipes/tools/key.asc", &fs_err::read_to_string(folder.join("key.asc")).unwrap());
    }

    fn software(&self, version: u8) -> String {
        let sum = self.ask(&format!("cat {VENDOR}/app-{version}.sha256"));
        format!(
            "archives: {{ /opt/app: {{ url: 'file://{VENDOR}/app-{version}.tgz', sha256: '{sum}', strip: 1 }} }}\n\
             pip: {{ /opt/env: [--no-index, --find-links={VENDOR}, tool=={version}] }}\n{REPOSITORY}"
        )
    }
}
