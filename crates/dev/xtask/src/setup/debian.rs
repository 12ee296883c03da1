//! Installs or unpacks the packages of Debian that tests and lints need.

use std::path::Path;
use std::process::Command;

use anyhow::{Context as _, Result, bail};

use super::{Missing, Stage};
use crate::out::say;
use crate::shell::{self, command};
use crate::test::Area::{self, Clouds, Containers, Data, Formats, Gossip, Hosts, Metal, Nodes, Tasks, Vms, Web};
use crate::workspace;

struct Need {
    /// The program that shows whether the package is installed; searched for in the usual folders.
    program: &'static str,
    /// The Debian package; for unpacked programs, several are possible, separated by spaces. A name with `+`
    /// stands for the first dependency of that package, whose own name changes with each update.
    package: &'static str,
    why: &'static str,
}

/// Packages, with the areas whose tests need them. Remove an entry with the last test that needs it.
type Needs = &'static [(&'static [Area], &'static [Need])];

const WITH_NODES: &[Area] = &[Nodes, Containers, Vms, Metal, Hosts, Clouds, Data, Tasks, Gossip, Web];

const PYTHON: Need = Need { program: "python3", package: "python3-venv", why: "runs test peers and linters" };
const NPM: Need = Need { program: "npm", package: "npm", why: "builds the web interface, with Node.js" };
const SHELLCHECK: Need = Need { program: "shellcheck", package: "shellcheck", why: "checks shell scripts" };

/// Packages that not every Debian system has.
const INSTALLED: Needs = &[
    (
        WITH_NODES,
        &[
            Need { program: "curl", package: "curl", why: "runs the commands of tutorials unchanged" },
            Need { program: "unshare", package: "util-linux", why: "creates namespaces in the testkit's own tests" },
            Need { program: "ip", package: "iproute2", why: "activates the loopback device in networks of tests" },
            Need { program: "ps", package: "procps", why: "finds processes on nodes" },
            Need { program: "stty", package: "coreutils", why: "reads the size of terminals in tests" },
            Need { program: "mmdebstrap", package: "mmdebstrap", why: "builds images of Debian 12" },
            PYTHON,
            Need { program: "newuidmap", package: "uidmap", why: "maps users into the nodes of plain users" },
            Need { program: "gpg", package: "gpg", why: "signs a repository of packages" },
            Need { program: "gpg-agent", package: "gpg-agent", why: "gpg needs it" },
            Need { program: "nft", package: "nftables", why: "gives nodes access to outside networks" },
            Need {
                program: "iptables",
                package: "iptables",
                why: "lets traffic of nodes pass a firewall such as Docker's",
            },
            Need {
                program: "ssh-keygen",
                package: "openssh-client",
                why: "creates keys; `ssh` logs in to hosts of tests",
            },
            Need { program: "useradd", package: "passwd", why: "creates users on nodes in tests of cloud-config" },
        ],
    ),
    (
        &[Nodes],
        &[
            Need { program: "openssl", package: "openssl", why: "verifies certificates of named CAs" },
            Need { program: "git", package: "git", why: "provides earlier commits to soaks" },
            Need { program: "c++", package: "g++", why: "builds libFuzzer, which is written in C++" },
            Need { program: "ping", package: "iputils-ping", why: "used by nodes in Occopus' ping tutorials" },
            Need { program: "rpmbuild", package: "rpm", why: "builds the packages for Red Hat's systems" },
            Need { program: "strace", package: "strace", why: "records the writes and flushes of the store" },
            Need { program: "pasta", package: "passt", why: "gives a plain user's nodes access to outside networks" },
        ],
    ),
    (
        &[Vms],
        &[
            Need { program: "qemu-img", package: "qemu-utils", why: "creates disks of virtual machines" },
            Need { program: "lz4", package: "lz4", why: "unpacks the kernel of the small guest" },
            Need { program: "mke2fs", package: "e2fsprogs", why: "creates the disk of the small guest" },
        ],
    ),
    (
        &[Metal],
        &[
            Need { program: "ipmitool", package: "ipmitool", why: "speaks IPMI" },
            Need { program: "dnsmasq", package: "dnsmasq-base", why: "is the site's DHCP server" },
            Need { program: "tftp", package: "tftp-hpa", why: "is a TFTP client" },
            Need { program: "swtpm", package: "swtpm", why: "is the TPM of machines in the rack" },
            Need { program: "mke2fs", package: "e2fsprogs", why: "creates their disks with data" },
            Need { program: "openssl", package: "openssl", why: "creates the certificate of their BMCs" },
        ],
    ),
    (&[Web], &[NPM, Need { program: "chromium", package: "chromium", why: "runs the tests of the web interface" }]),
    (&[Containers], &[Need { program: "gio", package: "libglib2.0-bin", why: "Podman needs its library" }]),
    (&[Hosts, Clouds], &[Need { program: "bzip2", package: "bzip2", why: "packs an archive for sirikata-cluster" }]),
    (
        &[Hosts],
        &[
            Need { program: "ping", package: "iputils-ping", why: "tests the paths of the VPN" },
            Need { program: "mke2fs", package: "e2fsprogs", why: "creates the disks of used hosts" },
        ],
    ),
    (&[Formats], &[PYTHON]),
];

/// Programs that are only unpacked, below `target/tools`: many would start as services if they were installed.
const PEERS: Needs = &[
    (
        WITH_NODES,
        &[Need { program: "busybox", package: "busybox-static", why: "provides the content of container images" }],
    ),
    (
        &[Hosts],
        &[
            Need { program: "wireguard-go", package: "wireguard-go wireguard-tools", why: "connects with a profile" },
            Need { program: "nebula", package: "nebula", why: "is compared with the VPN" },
        ],
    ),
    (&[Gossip], &[Need { program: "serf", package: "serf", why: "tests our gossip against Serf's own agent" }]),
    (
        &[Nodes],
        &[
            Need { program: "mariadbd", package: "mariadb-server-core", why: "tests logins of health checks" },
            Need { program: "libaio.so.1", package: "libaio1", why: "mariadbd needs it" },
            Need { program: "libnuma.so.1", package: "libnuma1", why: "mariadbd needs it" },
            Need { program: "liburing.so.2", package: "liburing2", why: "mariadbd needs it" },
        ],
    ),
    (
        &[Nodes, Hosts, Clouds],
        &[
            Need {
                program: "../lib/postgresql/15/bin/postgres",
                package: "postgresql-15 postgresql-client-15 libpq5 libicu72 libxml2 libldap-2.5-0 libsasl2-2 libreadline8 \
                  libgssapi-krb5-2 libkrb5-3 libk5crypto3 libkrb5support0 libkeyutils1",
                why: "holds the state of several controllers",
            },
            Need {
                program: "../sbin/pgbouncer",
                package: "pgbouncer libc-ares2 libevent-2.1-7",
                why: "is a pooler in front of it",
            },
        ],
    ),
    (
        &[Tasks],
        &[
            Need {
                program: "redis-server",
                package: "redis-server redis-tools libjemalloc2 liblzf1",
                why: "stores the results of tasks",
            },
            Need {
                program: "rabbitmq-server",
                package: "rabbitmq-server erlang-asn1 erlang-base erlang-crypto erlang-eldap erlang-ftp erlang-inets erlang-mnesia \
                  erlang-os-mon erlang-parsetools erlang-public-key erlang-runtime-tools erlang-snmp erlang-ssl \
                  erlang-syntax-tools erlang-tftp erlang-tools erlang-xmerl",
                why: "queues tasks",
            },
        ],
    ),
    (
        &[Containers, Tasks, Data],
        &[Need {
            program: "dockerd",
            package: "docker.io containerd runc tini iptables libip4tc2 libip6tc2 libnftnl11 libxtables12 libdevmapper1.02.1",
            why: "runs tasks in containers",
        }],
    ),
    (
        &[Containers],
        &[Need {
            program: "podman",
            package: "podman conmon golang-github-containers-common golang-github-containers-image netavark aardvark-dns \
                  libgpgme11 libassuan0 libyajl2 libsubid4",
            why: "runs nodes of the provider `docker`",
        }],
    ),
    (
        &[Metal],
        &[
            Need {
                program: "ipmi_sim",
                package: "openipmi libopenipmi0 libpopt0",
                why: "is the BMC of machines in the rack",
            },
            Need { program: "../lib/ipxe/qemu/pxe-e1000.rom", package: "ipxe-qemu", why: "boots machines with BIOS" },
            Need { program: "nginx", package: "nginx", why: "is the HTTP server that `bench metal` compares with" },
        ],
    ),
    (
        &[Vms, Metal],
        &[Need {
            program: "qemu-system-x86_64",
            package: "qemu-system-x86 qemu-system-common qemu-system-data seabios ovmf libbpf1 libcapstone4 libdaxctl1 \
                  libexecs0 libfdt1 libibverbs1 libjpeg62-turbo libkmod2 libndctl6 libnl-3-200 libnl-route-3-200 \
                  libpixman-1-0 libpmem1 libpng16-16 librdmacm1 libslirp0 libvdeplug2 libaio1 libnuma1 liburing2 \
                  linux-image-cloud-amd64+",
            why: "runs virtual machines; installing it would remove a newer qemu-utils",
        }],
    ),
    (
        &[Hosts, Clouds, Containers, Data],
        &[
            Need { program: "sshd", package: "openssh-server libwrap0", why: "runs on hosts of tests" },
            Need { program: "sudo", package: "sudo", why: "gives accounts on those hosts root's rights" },
            Need { program: "setfacl", package: "acl", why: "gives files on those hosts ACLs" },
            Need {
                program: "../lib/libnss_extrausers.so.2",
                package: "libnss-extrausers",
                why: "is their directory of users",
            },
            Need { program: "tcsh", package: "tcsh", why: "is the log-in shell of an account on those hosts" },
        ],
    ),
    (
        &[Data],
        &[
            Need { program: "rclone", package: "rclone", why: "serves WebDAV, SFTP and HTTP" },
            Need { program: "fusermount3", package: "fuse3", why: "mounts a folder that ignores case" },
            Need { program: "apache2", package: "apache2-bin libapr1 libaprutil1", why: "serves WebDAV" },
            Need { program: "sftp-server", package: "openssh-sftp-server", why: "serves SFTP" },
        ],
    ),
];

/// Unpacked like `PEERS`, but only for soaks. Its DHCP server is installed for the area `metal`.
const LIBVIRT: Need = Need {
    program: "libvirtd",
    package: "libvirt-daemon libvirt-daemon-driver-qemu libvirt-clients libvirt0 genisoimage libapparmor1 libcurl3-gnutls \
              libdevmapper1.02.1 libmagic1 libparted2 libpcap0.8 libpciaccess0 libssh-4 libssh2-1 libxml2 libyajl2",
    why: "runs the machines of the plug-in for libvirt",
};

/// Unpacked for a benchmark. An installation would enable its daemons on this machine.
const CFENGINE: Need = Need {
    program: "cf-runagent",
    package: "cfengine3 libpromises3 liblmdb0 libpcre3 libyaml-0-2 libxml2 libicu72 libvirt0 libapparmor1 libcurl3-gnutls \
              libnl-3-200 libnuma1 libssh-4 libssh2-1 libyajl2",
    why: "is compared with `up`",
};

/// It uses the libraries of the emulator for x86-64.
const QEMU_ARM: Need = Need { program: "qemu-system-aarch64", package: "qemu-system-arm", why: "emulates arm64" };

/// Folders for programs and libraries in packages, below `usr`.
const UNPACKED: [&str; 6] = ["bin", "../bin", "sbin", "lib/openssh", "lib/x86_64-linux-gnu", "lib/aarch64-linux-gnu"];

const FOLDERS: [&str; 6] = ["/usr/local/sbin", "/usr/local/bin", "/usr/sbin", "/usr/bin", "/sbin", "/bin"];

pub(super) fn missing_for_tests(areas: &[Area]) -> Vec<Missing> {
    let needed = |needs: Needs| {
        needs.iter().filter(|(users, _)| users.iter().any(|area| areas.contains(area))).flat_map(|(_, needs)| *needs)
    };
    to_install(needed(INSTALLED).collect()).into_iter().chain(needed(PEERS).filter_map(to_unpack)).collect()
}

pub(super) fn missing_for_soaks() -> Vec<Missing> {
    [&LIBVIRT, &QEMU_ARM].into_iter().filter_map(to_unpack).collect()
}

pub(super) fn missing_cfengine() -> Option<Missing> {
    to_unpack(&CFENGINE)
}

pub(super) fn missing_for_lints() -> [Option<Missing>; 2] {
    [to_install(vec![&PYTHON, &NPM]), to_unpack(&SHELLCHECK)]
}

fn to_install(mut needs: Vec<&'static Need>) -> Option<Missing> {
    needs.sort_by_key(|need| need.package);
    needs.dedup_by_key(|need| need.package);
    needs.retain(|need| !is_installed(need));
    if needs.is_empty() {
        return None;
    }
    let lines: Vec<String> = needs.iter().map(|need| format!("\n  {}: {}", need.package, need.why)).collect();
    let missing = Missing::new(format!("with apt, on this machine:{}", lines.concat()), move || {
        install(&needs.iter().map(|need| need.package).collect::<Vec<_>>())?;
        match needs.iter().find(|need| !is_installed(need)) {
            Some(need) => bail!("{} is still missing after installing {}", need.program, need.package),
            None => Ok(()),
        }
    });
    Some(missing.in_stage(Stage::System))
}

/// Debian's Python may lack the part that creates virtual environments.
fn is_installed(need: &Need) -> bool {
    let has_venv =
        || command("python3", &["-c", "import ensurepip"]).output().is_ok_and(|output| output.status.success());
    is_there(need.program) && (need.package != PYTHON.package || has_venv())
}

/// Without apt, or on a system with other packages than Debian 12, the tests that need the program are reported as not run.
fn to_unpack(need: &'static Need) -> Option<Missing> {
    let usr = workspace::root().join("target/tools/usr");
    let is_unpacked = UNPACKED.iter().any(|folder| usr.join(folder).join(need.program).exists());
    let description = format!("from Debian, in target/tools: {} ({})", need.program, need.why);
    let install = move || {
        if let Err(error) = unpack(need) {
            say(&format!("warning: continuing without {}: {error:#}", need.program));
        }
        Ok(())
    };
    (is_there("apt-get") && !is_unpacked).then(|| Missing::new(description, install).in_stage(Stage::Unpacked))
}

/// Nodes of tests see only the system's folders. Tools that only this program starts may be anywhere in `PATH`.
pub fn is_there(program: &str) -> bool {
    if ["micromamba", "npm"].contains(&program) {
        let path = std::env::var_os("PATH").unwrap_or_default();
        return std::env::split_paths(&path).any(|folder| folder.join(program).exists());
    }
    FOLDERS.iter().any(|folder| Path::new(folder).join(program).exists())
}

fn is_root() -> Result<bool> {
    Ok(shell::read(command("id", &["-u"]))?.trim() == "0")
}

/// Installs with apt, as root or through sudo. A new machine must download the package lists first.
pub fn install(packages: &[&str]) -> Result<()> {
    if !is_there("apt-get") {
        bail!("this machine has no apt-get\nhint: install with its own package manager: {}", packages.join(" "));
    }
    let root = is_root()?;
    if !root && !is_there("sudo") {
        bail!(
            "packages are missing and there is neither root nor sudo\nhint: as root: apt-get install {}",
            packages.join(" ")
        );
    }
    update_lists(root)?;
    let mut arguments = vec!["install", "-y", "--no-install-recommends"];
    arguments.extend(packages);
    shell::run(apt(root, &arguments))
}

fn update_lists(root: bool) -> Result<()> {
    shell::run(apt(root, &["update"])).context("cannot download the package lists")
}

fn apt(root: bool, arguments: &[&str]) -> Command {
    let mut words = if root { vec![] } else { vec!["sudo"] };
    words.extend(["env", "DEBIAN_FRONTEND=noninteractive", "apt-get", "-qq"]);
    words.extend(arguments);
    command(words[0], &words[1..])
}

fn unpack(need: &Need) -> Result<()> {
    let tools = workspace::root().join("target/tools");
    fs_err::create_dir_all(&tools)?;
    let fetch = || {
        // apt's own user may not have access to the folder.
        let mut fetch = command("apt-get", &["-qq", "-o", "APT::Sandbox::User=root", "download"]);
        fetch.args(need.package.split_whitespace().map(package_name));
        fetch.current_dir(&tools);
        fetch
    };
    if shell::run(fetch()).is_err() {
        update_lists(is_root()?)?;
        shell::run(fetch())?;
    }
    for entry in fs_err::read_dir(&tools)? {
        let path = entry?.path();
        if path.extension().is_some_and(|extension| extension == "deb") {
            shell::run(command("dpkg-deb", &["-x".as_ref(), path.as_os_str(), tools.as_os_str()]))?;
            fs_err::remove_file(path)?;
        }
    }
    Ok(())
}

/// See `Need::package`. Without package lists the name stays unknown, and the download fails.
fn package_name(word: &str) -> String {
    let depends = word
        .strip_suffix('+')
        .and_then(|name| shell::read(command("env", &["LC_ALL=C", "apt-cache", "depends", name])).ok());
    let first = depends.as_deref().and_then(|text| text.lines().find_map(|line| line.trim().strip_prefix("Depends: ")));
    first.map_or_else(|| word.replace('+', "-unknown"), str::to_owned)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn programs_are_looked_for_in_their_folders() {
        assert!(is_there("sh"));
        assert!(!is_there("no-such-program-of-anybody"));
    }
}
