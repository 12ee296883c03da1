//! Follows the guides for hosts on each imitation, as an account whose sudo needs a password.

use muster_testkit::{Imitation, guide};

use super::{SLURM, TERMINAL, imitation};
use crate::lab::assert_says;

macro_rules! on_each {
    ($($name:ident: $system:ident)*) => {
        $(#[test]
        #[ignore = "soak systems"]
        fn $name() {
            follow_guides(Imitation::$system);
        })*
    };
}

on_each! {
    ubuntu_22_04: Ubuntu2204
    ubuntu_24_04: Ubuntu2404
    ubuntu_26_04: Ubuntu2604
    debian_testing: Ubuntu2604OnTesting
    rocky_9: Rocky9
    hardened: Hardened
}

fn follow_guides(system: Imitation) {
    let mut lab = imitation(system, 3, &[SLURM]);
    let (password, program, config) = (lab.hosts.password(), lab.sandbox.program().display(), lab.hosts.config());
    let functions = format!(
        "muster() {{ TERM=dumb NO_COLOR=1 python3 terminal.py '{password}' {program} \"$@\"; }}\n\
         ssh() {{ command ssh -F {} -o BatchMode=yes \"$@\"; }}",
        config.display()
    );
    lab.sandbox.write("terminal.py", TERMINAL);
    lab.sandbox.write("functions.sh", &functions);
    lab.sandbox = lab.sandbox.with_variable("BASH_ENV", "./functions.sh".to_owned());

    let key = fs_err::read_to_string(lab.hosts.key().with_extension("pub")).unwrap();
    // The pages say what to add for firewalld.
    let firewall =
        if system == Imitation::Rocky9 { "ssh: { open_firewall: true, open_all_ports: true }\n" } else { "" };
    let page = |name: &str| {
        let text =
            fs_err::read_to_string(format!("{}/../../docs/guides/{name}.md", env!("CARGO_MANIFEST_DIR"))).unwrap();
        text.replace("AAAA…", key.split(' ').nth(1).unwrap()).replace("\ngroups:\n", &format!("\n{firewall}groups:\n"))
    };

    guide::run(&lab.sandbox, &page("existing-machines"));
    if system == Imitation::Ubuntu2204 {
        lab.sandbox.write("cluster.yaml", &guide::blocks(&page("slurm-hosts"))[0].text);
        assert_says(&guide::shell(&lab.sandbox, "muster up").wait(), &["does not work on ubuntu-22.04"]);
        guide::run(&lab.sandbox, &page("baseline").replace("slurm/head, ", "").replace("slurm/compute, ", ""));
    } else {
        // These hosts cannot serve NFS, so the first `up` asks about SFTP.
        guide::run(&lab.sandbox, &page("slurm-hosts").replacen("\nmuster up\n", "\nmuster up --yes\n", 1));
        guide::run(&lab.sandbox, &page("baseline"));
    }
    if system == Imitation::Rocky9 {
        lab.hosts.run("a2", "systemctl is-active firewalld dnf-automatic.timer | grep -cx active | grep -x 2");
        lab.hosts.run("a2", "chronyd -p -f /etc/chrony.conf | grep 'server 10.91.0.11'");
    }

    guide::run_script(&lab.sandbox, "muster down lab --yes");
    for host in ["a1", "a2"] {
        let left = "grep slurm-shares /proc/mounts; ss -Hlnt 'sport = 2051'; nft list ruleset | grep -E 'muster|1-65535'; true";
        assert_eq!(lab.hosts.run(host, left), "");
        lab.hosts.run(host, "test ! -e /etc/needrestart/conf.d/muster-agent.conf");
        lab.wait_login(host);
    }
}
