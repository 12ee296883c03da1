//! The formats of dpkg, rpm and System V.

use super::{hosts, report};
use crate::packages::{PackagedFiles, add_dpkg_status, add_rpm_packages};
use crate::{Aspect, OwnNames, Snapshot};

fn listed(snapshot: &Snapshot) -> Vec<String> {
    let entries = snapshot.entries.iter();
    entries
        .map(|(kind, name, entry)| format!("{} {name} {}", kind.as_str(), entry.exact(Aspect::Version).unwrap_or("-")))
        .collect()
}

#[test]
fn dpkg_has_foreign_removed_and_unfinished_packages() {
    let paragraphs = [
        ("dpkg", "amd64", "install ok installed"),
        ("libc6", "i386", "hold ok installed"),
        ("old", "all", "deinstall ok config-files"),
        ("broken", "all", "install ok half-configured"),
    ];
    let paragraphs = paragraphs.map(|(name, architecture, status)| {
        format!("Package: {name}\nStatus: {status}\nArchitecture: {architecture}\nVersion: 1:2\n")
    });
    let mut snapshot = Snapshot::default();
    add_dpkg_status(&mut snapshot, &paragraphs.join("\n"));
    let expected =
        ["hold libc6:i386 -", "package broken 1:2 (half-configured)", "package dpkg 1:2", "package libc6:i386 1:2"];
    assert_eq!(listed(&snapshot), expected);
}

#[test]
fn rpm_has_several_versions_and_locks() {
    let mut snapshot = Snapshot::default();
    let locks = "\n# Added lock on Mon Jan  4 10:00:00 2027\nnginx-core-1:1.20.1-14.el9.*\n";
    add_rpm_packages(&mut snapshot, "kernel 5.14-2\nkernel 5.14-1\n", locks);
    assert_eq!(listed(&snapshot), ["hold nginx-core nginx-core-1:1.20.1-14.el9.*", "package kernel 5.14-1 5.14-2"]);
}

#[test]
fn a_file_belongs_to_its_package_only_with_the_same_content() {
    let mut packaged = PackagedFiles::default();
    let sha256 = "e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855";
    packaged.add_rpm_files(&format!("setup {sha256} /etc/my motd\nsetup  /etc/profile.d\n"));
    packaged.add_dpkg_checksums("cron", "d41d8cd98f00b204e9800998ecf8427e  lib/systemd/system/cron.service\n");

    assert_eq!(packaged.owner_of("/etc/profile.d").unwrap(), "setup");
    for (path, package) in [("/etc/my motd", "setup"), ("/usr/lib/systemd/system/cron.service", "cron")] {
        assert_eq!(packaged.installer_of(path, b"").unwrap(), package);
        assert_eq!(packaged.installer_of(path, b"edited"), None);
    }
}

#[test]
fn runlevels_count_only_for_scripts_without_a_unit() {
    let mut hosts = hosts::<1>();
    hosts[0].paths.remove("/etc/rc2.d/S01nginx");
    hosts[0].write("/etc/rc2.d/K01nginx", "-> ../init.d/nginx");
    hosts[0].write("/etc/rc2.d/S01legacy", "-> ../init.d/legacy");
    hosts[0].write("/etc/rc3.d/S01legacy", "-> ../init.d/legacy");
    assert_eq!(report(&hosts), ["a1 unit legacy.service: enabled for runlevels (at the last `up`: not enabled)"]);
}

#[test]
fn only_whole_names_are_masked() {
    let names = OwnNames::new(["a1", "a1.lab", "10.0.0.1", ""].map(str::to_owned));
    assert_eq!(names.masked_text("a1.lab,a1 10.0.0.1:80 02:00:00:00:01:0f").unwrap(), "\0,\0 \0:80 \0");
    assert_eq!(names.masked_text("a10 sha1 10.0.0.11"), None);
}
