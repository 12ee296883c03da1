//! Real Debian nodes: cloud-config under systemd and under Muster's own init, and the Debian package.

use std::path::Path;
use std::process::Command;

use muster_dist::{Architecture, Release};
use muster_testkit::{Sandbox, program, require_nodes, scenarios, skipped};

fn new_sandbox() -> Sandbox {
    Sandbox::new(program!()).with_images()
}

/// Runs a shell script on the only node and returns its output.
fn shell(sandbox: &Sandbox, script: &str) -> String {
    sandbox.muster(&["exec", "n-1", "--", "sh", "-c", script]).success().stdout
}

fn file(init: &str, config: &str) -> String {
    format!(
        "cluster: deb\ngroups:\n  n:\n    image: debian-12\n    size: {{ memory: 512M, cpus: 1 }}\n    \
         local: {{ init: {init} }}\n    cloud_init:\n{config}"
    )
}

scenarios! {
    "debian.scenarios.md":
    every_key_is_done_under_systemd,
    every_key_is_done_under_our_own_init,
    services_are_managed_and_sshd_takes_in_its_settings,
    sshd_offers_the_given_host_key_with_its_certificate,
    reboots_in_the_middle_and_at_the_end_lose_nothing,
    tasks_of_apt_and_versions_with_stars_are_installed,
}

#[test]
#[ignore = "soak long"]
fn packages_are_brought_to_nodes_that_run_and_cannot_fetch_them() {
    require_nodes();
    if !Path::new("/dev/fuse").exists() {
        skipped("this machine has no /dev/fuse");
    }
    let sandbox = new_sandbox();
    sandbox.write("deb.yaml", &file("agent", "      runcmd: ['echo once >> /root/log']\n"));
    sandbox.muster(&["up", "deb.yaml", "--yes"]).success();
    // Mounts come before packages, and this one needs a package.
    let config = "      packages: [hello, bindfs]\n      mounts: [[/root, /mnt, fuse.bindfs, defaults]]\n      \
                  runcmd: ['echo once >> /root/log']\n";
    sandbox.write("deb.yaml", &file("agent", config));
    let up = sandbox.muster(&["up", "deb.yaml", "--yes"]).success();
    assert!(up.stderr.contains("retried after the packages"), "{up}");
    assert_eq!(shell(&sandbox, "hello -g brought; cat /mnt/log"), "brought\nonce\n");
    sandbox.write(
        "deb.yaml",
        &file("agent", "      packages: [hello, no-such]\n      runcmd: ['echo once >> /root/log']\n"),
    );
    let failed = sandbox.muster(&["up", "deb.yaml", "--yes"]);
    assert!(failed.code != 0 && failed.stderr.contains("no-such"), "{failed}");
    sandbox.muster(&["down", "deb", "--yes"]).success();
}

/// The life of the package: installed, running, upgraded with a changed setting, removed, purged.
#[test]
#[ignore = "soak software"]
fn the_package_runs_is_upgraded_and_leaves_nothing() {
    require_nodes();
    let sandbox = new_sandbox();
    sandbox.write("deb.yaml", &file("systemd", "      final_message: up\n"));
    sandbox.muster(&["up", "deb.yaml", "--yes"]).success();
    let seen = |script: &str| shell(&sandbox, script);
    let program = sandbox.root().join("program");
    let strip = Command::new("strip").arg("--strip-debug").arg("-o").arg(&program).arg(sandbox.program()).status();
    assert!(strip.unwrap().success());
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    let install = |version: &str| {
        let architecture = Architecture::own().unwrap();
        let release = Release {
            program: &program,
            architecture,
            own_program: &program,
            root: &root,
            version,
            time: 0,
            compressor: "none",
        };
        let package = release.write_deb(sandbox.root()).unwrap();
        let mut copy = sandbox.command(&["exec", "n-1", "--", "sh", "-c", "cat > /tmp/muster.deb"]);
        let copied = copy.stdin(fs_err::File::open(package).unwrap().into_parts().0).status().unwrap();
        assert!(copied.success());
        shell(&sandbox, "dpkg --install /tmp/muster.deb 2>&1")
    };
    // Other services of the node also write to these folders.
    let files = "find /etc /usr /var/lib -xdev -not -path '/var/lib/dpkg/*' -not -path '/var/lib/systemd/*' \
                 -not -path '/var/lib/muster/*' | sort";
    seen("mkdir -p /etc/apparmor.d/abi; touch /etc/apparmor.d/abi/4.0");
    let before = seen(files);

    install("1.0");
    assert!(seen("cat /etc/apparmor.d/muster").contains("userns,"));
    assert!(seen("muster --version").starts_with("muster "));
    assert_eq!(seen("systemctl is-enabled muster || true"), "disabled\n");
    // Images of nodes do not contain manual pages.
    let page = "dpkg-deb --fsys-tarfile /tmp/muster.deb | tar -xO ./usr/share/man/man1/muster-up.1.gz | gzip -dc";
    assert!(seen(page).contains("Create a cluster, or update it to match its file"));
    let complete = "bash -c 'source /usr/share/bash-completion/completions/muster; complete -p muster'";
    assert!(seen(complete).contains("muster"));
    // The command returns when the service has reported that it is ready.
    seen("systemctl enable --now --quiet muster && muster ls");
    seen("echo 'MUSTER_SERVE_OPTIONS=--dry-run' > /etc/default/muster");

    let said = install("1.1");
    assert!(said.contains("1.1") && !said.to_lowercase().contains("error"), "{said}");
    assert_eq!(seen("systemctl is-active muster"), "active\n");
    let words = "tr '\\0' ' ' < /proc/$(systemctl show --property MainPID --value muster)/cmdline";
    assert_eq!(seen(words), "/usr/bin/muster serve --dry-run ");

    let process = "systemctl show --property MainPID --value muster";
    let running = seen(process);
    seen("printf '#!/bin/sh\\nexit 101\\n' > /usr/sbin/policy-rc.d; chmod +x /usr/sbin/policy-rc.d");
    seen("dpkg --install /tmp/muster.deb 2>&1 && rm /usr/sbin/policy-rc.d");
    assert_eq!(seen(process), running, "policy-rc.d forbids the restart");

    seen("dpkg --remove muster 2>&1");
    assert_eq!(seen("systemctl is-active muster || true; ls /etc/default/muster"), "inactive\n/etc/default/muster\n");
    seen("dpkg --purge muster 2>&1");
    assert_eq!(seen(files), before);
    sandbox.muster(&["down", "deb", "--yes"]).success();
}
