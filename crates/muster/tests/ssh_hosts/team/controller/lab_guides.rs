//! Follows the eight guides in `docs/guides/lab`, one after the other, on hosts with the traits of Ubuntu 24.04.

use muster_testkit::{HttpMock, Imitation, MailServer, SshHosts, guide};

use super::site::{Person, Site};
use crate::lab::assert_says;
use crate::systems::SLURM;

const PAGES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/guides/lab");

/// Lets the commands of a page answer questions and give the person's password, as in a terminal.
fn with_terminal(mut person: Person) -> Person {
    let (root, program) = (person.laptop.root().display().to_string(), person.laptop.program().display().to_string());
    let functions = format!(
        "muster() {{ TERM=dumb NO_COLOR=1 python3 {root}/terminal.py {} {program} \"$@\"; }}\n\
         ssh() {{ command ssh -F {} -o BatchMode=yes \"$@\"; }}",
        person.password(),
        person.ssh_config().display()
    );
    person.laptop.write("../terminal.py", include_str!("../../terminal.py"));
    person.laptop.write("../functions.sh", &functions);
    person.laptop.set_variable("BASH_ENV", format!("{root}/functions.sh"));
    person
}

/// A debug build reads its built-in recipes from the checkout, which the host of a controller lacks.
pub(super) fn copy_recipes(site: &Site, person: &Person, host: &str) {
    let root = env!("CARGO_MANIFEST_DIR").strip_suffix("/crates/muster").unwrap();
    let ssh = format!("ssh -F {} -o BatchMode=yes {host}", person.ssh_config().display());
    person.runs(&format!("tar -C {root} -c recipes | {ssh} 'cat >recipes.tar'")).success();
    let archive = format!("~{}/recipes.tar", person.name);
    site.hosts.run(host, &format!("mkdir -p {root}/crates/services/engine && tar -C {root} -xf {archive}"));
}

#[test]
#[ignore = "soak team"]
fn a_lab_lives_from_its_first_host_to_a_dead_disk() {
    let hosts = SshHosts::imitating(Imitation::Ubuntu2404, 4, &[SLURM, "acl,rclone,restic"], &crate::program());
    let site = Site::on(hosts, 4);
    let (ann, bob) = (with_terminal(site.person("ann")), site.person("bob"));
    copy_recipes(&site, &ann, "a4");
    let mail = MailServer::start("10.91.0.1:0");
    let watcher = HttpMock::start("10.91.0.1:0", |_| (200, Vec::new()));
    // These hosts cannot serve NFS, so the first `up` of Slurm asks about SFTP.
    let page = |name: &str| {
        let text = fs_err::read_to_string(format!("{PAGES}/{name}.md")).unwrap();
        text.replace("AAAA…", ann.public_key().split(' ').nth(1).unwrap())
            .replace("\nmuster up\n", if name == "slurm" { "\nmuster up --yes\n" } else { "\nmuster up\n" })
            .replace("smtp://mail.example.org", &mail.url())
            .replace("https://watch.example.org", &watcher.url())
            .replace("vault@n4/", &format!("vault@{}/", site.hosts.host("a4").address()))
    };

    for name in ["hosts", "software", "slurm", "changes"] {
        guide::run(&ann.laptop, &page(name));
    }
    let plan = ann.runs("muster plan").success();
    assert!(plan.stdout.contains("port 111") && !plan.stdout.contains("NFS"), "{plan}");

    for host in ["a3", "a4"] {
        site.hosts.run(host, "useradd --system --create-home vault");
        site.authorize(&ann, host, "vault");
    }
    let colleague = page("colleague");
    guide::run(&ann.laptop, &colleague);
    let of_bob = guide::blocks(&colleague).into_iter().find(|block| block.info == ["sh", "example"]).unwrap();
    assert_says(&bob.types(&of_bob.text).success(), &["Connected as bob with the role admin"]);

    guide::run(&ann.laptop, &page("alerts"));
    assert_eq!(mail.wait_mails(1)[0].to, ["admins@example.org"]);
    guide::run(&ann.laptop, &page("backups"));
    assert_eq!(site.hosts.run("a1", "find /root/restored -name first-job -exec cat {} + | sort"), "a2\na3\n");
    // Bob has the file, but not the password of the backups.
    bob.laptop.write("cluster.yaml", &fs_err::read_to_string(ann.laptop.work().join("cluster.yaml")).unwrap());
    assert_says(&bob.types("muster up").success(), &["Nothing to do"]);

    let (head, earlier) = (site.hosts.host("a1"), mail.mails().len());
    head.cut_power();
    let alert = mail.wait_mails(earlier + 1).remove(earlier);
    assert!(alert.body.contains("n1"), "{alert:?}");
    let dead_disk = page("dead-disk");
    let (diagnosis, repair) = dead_disk.split_once("## Install the system").unwrap();
    guide::run(&ann.laptop, diagnosis);

    head.reinstall();
    head.accept_host_key();
    site.admit(&ann, "a1", "sudo");
    site.admit(&bob, "a1", "sudo");
    guide::run(&ann.laptop, repair);
}
