//! Packages, repositories, archives and virtual environments.

use muster_testkit::Package;

use super::{REPOSITORY, Software, VENDOR};
use crate::lab::{Lab, assert_says};

const VERSIONS: &str = "/opt/app/bin/app; /opt/env/bin/python -m tool; dpkg-query -Wf '${db:Status-Status}' engine";

#[test]
#[ignore = "soak software"]
fn software_of_a_recipe_is_updated_repaired_and_removed() {
    let lab = Lab::used(1);
    lab.publish_software();
    lab.recipe("tools", &lab.software(1), &[]);
    assert_says(&lab.up_with("recipe: tools").exits(1), &["apt would remove nftables"]);
    assert_says(&lab.muster("up --yes").success(), &["package nftables"]);
    assert_eq!(lab.ask(VERSIONS), "1 1 installed");

    lab.ask("cd /opt/app; echo edited > notes-1; touch upload");
    lab.recipe("tools", &lab.software(2), &[]);
    assert_says(&lab.muster("plan --diff"), &["loses the requirement tool==1", "gets the requirement tool==2"]);
    lab.muster("up --yes").success();
    assert_eq!(
        lab.ask("ls /opt/app; cd /opt/env/lib/*/*; ls *.py"),
        "bin notes-1 notes-2 plugin-2 upload library.py tool.py"
    );

    lab.ask("rm /opt/app/bin/app /opt/env/lib/*/*/tool.py; dpkg -r engine; echo own >> /opt/env/bin/activate");
    assert_says(&lab.muster("drift"), &["archives[/opt/app]", "pip[/opt/env]", "repositories[vendor]"]);
    lab.muster("up --yes").success();
    assert_eq!(lab.ask(VERSIONS), "2 2 installed");
    assert_eq!(lab.ask("tail -n 1 /opt/env/bin/activate; sed -i '$d' /opt/env/bin/activate"), "own");

    lab.up_with("").success();
    assert_eq!(
        lab.ask("find /opt/* | sort; find /etc/apt -name 'vendor*'"),
        "/opt/app /opt/app/notes-1 /opt/app/upload"
    );
    assert_says(&lab.muster("node kept ls *"), &["archive:/opt/app", "package:engine"]);

    lab.ask(&format!(
        "dpkg -r engine; echo 'deb [signed-by={VENDOR}/key.asc] file:{VENDOR} ./' >> /etc/apt/sources.list"
    ));
    lab.recipe("tools", REPOSITORY, &[]);
    assert_says(&lab.up_with("recipe: tools").success(), &["with another key in /etc/apt/sources.list"]);
    lab.hosts.run("a1", "apt-get update && dpkg -s engine");
}

#[test]
#[ignore = "soak software"]
fn a_python_package_with_only_a_setup_script_is_removed() {
    let lab = Lab::used(1);
    lab.publish_software();
    lab.up_with(&format!("files: {{ /opt/env: {{ pip: [--no-index, --find-links={VENDOR}, plain] }} }}")).success();
    assert_eq!(
        lab.ask("/opt/env/bin/python -m plain; ls /opt/env/lib/*/*/plain-*.egg-info/installed-files.txt | wc -l"),
        "plain 1"
    );
    lab.up_with("").success();
    assert_eq!(lab.ask("ls /opt"), "");
}

#[test]
#[ignore = "soak long"]
fn a_package_goes_down_as_well_as_up_and_gets_its_own_configuration_back() {
    let lab = Lab::used(1);
    for (version, fields) in [("1", "Conflicts: nftables\n"), ("2", "Conflicts: cron\n")] {
        let files = [("/etc/first.conf", version), ("/etc/later.conf", version)];
        lab.hosts.repository().add("driver", &Package { version, fields, files: &files, ..Package::default() });
    }
    lab.hosts.run("a1", "apt-get update");
    let up = |version: u8, files: &str| {
        lab.up_with(&format!("cloud_init: {{ packages: [driver={version}] }}, files: {{ {files} }}")).success()
    };
    let both = "/etc/first.conf: ours, /etc/later.conf: ours";

    assert_says(&up(1, "/etc/first.conf: ours"), &["package nftables", "removes it"]);
    assert_says(&up(2, both), &["package cron", "removes it"]);
    up(2, "");
    assert_eq!(lab.ask("cat /etc/first.conf* /etc/later.conf*"), "22");

    assert_says(&up(1, ""), &["downgraded from 2 to 1"]);
    assert_eq!(lab.ask("dpkg-query -W driver; cat /etc/first.conf"), "driver 1 1");
}

#[test]
fn a_downgrade_by_a_file_and_a_line_that_sshd_ignores_are_named() {
    let lab = Lab::used(1);
    for version in ["1", "2"] {
        lab.hosts.repository().add("tool", &Package { version, ..Package::default() });
    }
    lab.ask("dpkg -i /run/repository/tool_2_all.deb; echo maxauthtries 9 >/etc/ssh/sshd_config.d/50-image.conf");
    let sum = lab.ask("sha256sum </run/repository/tool_1_all.deb | head -c 64");
    let keys = format!(
        "packages: [{{ url: 'file:///run/repository/tool_1_all.deb', sha256: '{sum}' }}], files: {{ /etc/ssh/sshd_config: {{ lines: [MaxAuthTries 8] }} }}"
    );
    assert_says(&lab.up_with(&keys).exits(1), &["has a newer version of tool"]);
    assert_says(&lab.up_with(&keys).success(), &["downgraded from 2 to 1", "50-image.conf sets it first"]);
    assert_eq!(lab.ask("dpkg-query -W tool"), "tool 1");
}
