//! The installers of distributions, with the templates of `examples/metal`.

use std::process::Command;

use muster_testkit::{PATIENCE, figure, python, wait_for};

use super::soaks::{OWN_DHCP, with_file};
use super::*;

const INSTALLATION: Duration = Duration::from_hours(2);
/// The mirror is in the rack, and the rest saves time in an emulator.
const ANSWERS_FOR_THE_RACK: &str = "
d-i mirror/http/hostname string 10.93.0.1:8099
d-i debian-installer/allow_unauthenticated boolean true
d-i preseed/early_command string mkdir -p /usr/lib/post-base-installer.d; cd /usr/lib/post-base-installer.d; \
    echo \"echo 'Acquire::AllowInsecureRepositories true;' >/target/etc/apt/apt.conf.d/00unsigned\" >00unsigned; chmod +x 00unsigned
d-i apt-setup/services-select multiselect
d-i apt-setup/enable-source-repositories boolean false
d-i apt-setup/non-free-firmware boolean false
d-i clock-setup/ntp boolean false
d-i base-installer/install-recommends boolean false
d-i base-installer/initramfs-tools/driver-policy select dep
d-i pkgsel/upgrade select none
d-i debian-installer/add-kernel-opts string console=ttyS0 no_timer_check mitigations=off
";

#[test]
#[ignore = "soak installer"]
fn debian_s_installer_makes_a_node_and_leaves_the_other_disk_alone() {
    let mirror = concat!(env!("CARGO_TARGET_TMPDIR"), "/installer-mirror");
    let mut download = Command::new("python3");
    download.args(["-c", include_str!("mirror.py"), mirror]).args(std::env::var_os("MUSTER_TEST_UDEBS"));
    Running::start(download).wait_within(LONGEST).success();

    let group = format!("{{ metal: {{ preseed: debian.cfg }}, hosts: [{}] }}", host(1, "ipmi", "disk: SYSTEM-1"));
    let file = format!("{HEAD}, {OWN_DHCP}, boot_timeout: 2h }}\ngroups:\n  debian: {group}");
    let owner = with_file(&file, "--machine bios,memory=1536");
    let template = include_str!("../../../../examples/metal/debian.cfg");
    owner.sandbox.write("debian.cfg", &format!("{template}{ANSWERS_FOR_THE_RACK}"));
    let mut server = Command::new("python3");
    server.args(["-m", "http.server", "--bind", "10.93.0.1", "--directory", mirror, "8099"]);
    let _server = Running::start(server);

    let data = owner.data_disk(1);
    let up = owner.start("up --yes --allow-destroy=debian-1").wait_within(INSTALLATION).success();
    figure("up_s", up.elapsed.as_secs());
    let system = owner.on("debian-1", "hostname; grep -o 'CODENAME=.*' /etc/os-release; ls /var/log/installer/syslog");
    assert_eq!(system.success().stdout, "debian-1\nCODENAME=bookworm\n/var/log/installer/syslog\n");
    owner.muster("plan --detailed-exitcode").success();

    owner.on("debian-1", "echo kept >/root/file").success();
    owner.muster("node reboot debian-1 --yes").success();
    assert_eq!(owner.on("debian-1", "cat /root/file").success().stdout, "kept\n");
    assert!(owner.data_disk(1) == data);
}

#[test]
#[ignore = "soak installer"]
fn a_rendered_kickstart_file_is_valid() {
    let mut validator = Command::new(python(env!("CARGO_TARGET_TMPDIR"), "pykickstart", &["pykickstart"]));
    let installer = "kickstart: rocky.ks, kernel: rocky.ks, initrd: rocky.ks";
    let group = format!("{{ metal: {{ {installer} }}, hosts: [{}] }}", host(1, "ipmi", "disk: SYSTEM-1"));
    let owner = with_file(&format!("{HEAD}, {OWN_DHCP} }}\ngroups:\n  rocky: {group}"), "--machine bmc-only");
    owner.sandbox.write("rocky.ks", include_str!("../../../../examples/metal/rocky.ks"));

    let up = owner.start("up --yes --allow-destroy=rocky-1");
    let rendered = wait_for("the answers", PATIENCE, || {
        let stored = fs_err::read(owner.sandbox.state().join("clusters/rack/metal/boot/config.json")).ok()?;
        let stored: serde_json::Value = serde_json::from_slice(&stored).unwrap();
        stored["machines"][0]["documents"]["answers"]["text"].as_str().map(str::to_owned)
    });
    up.kill();
    assert!(rendered.contains("SYSTEM-1") && rendered.contains("muster-join"), "{rendered}");

    validator
        .arg("-c")
        .arg("import sys; from runpy import run_path; run_path(sys.prefix + '/bin/ksvalidator', run_name='__main__')");
    validator.args(["--firsterror", "--version", "RHEL9"]).arg(owner.sandbox.write("rendered.ks", &rendered));
    Running::start(validator).wait().success();
}
