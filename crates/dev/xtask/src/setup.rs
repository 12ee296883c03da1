//! Installs the dependencies of the tests, apart from Rust.

use std::path::Path;
use std::process::Command;
use std::time::Instant;

use anyhow::{Context as _, Result, bail};

use crate::out::{say, seconds};
use crate::shell::{self, command};
use crate::{web, workspace};

struct Need {
    /// The program that shows whether the package is installed; searched for in the usual folders.
    program: &'static str,
    /// The Debian package; for unpacked programs, several are possible, separated by spaces. A name with `+`
    /// stands for the first dependency of that package, whose own name changes with each update.
    package: &'static str,
    why: &'static str,
}

/// Packages that not every Debian system has. Remove an entry with the last test that needs it.
const NEEDS: [Need; 23] = [
    Need { program: "curl", package: "curl", why: "runs the commands of tutorials unchanged" },
    Need { program: "git", package: "git", why: "lists the project's files for the tidy test" },
    Need { program: "npm", package: "npm", why: "builds the web interface, with Node.js" },
    Need { program: "chromium", package: "chromium", why: "runs the tests of the web interface" },
    Need { program: "cc", package: "gcc", why: "builds SQLite and AWS-LC, which are written in C" },
    Need { program: "c++", package: "g++", why: "builds libFuzzer, which is written in C++" },
    Need { program: "unshare", package: "util-linux", why: "creates namespaces in the testkit's own tests" },
    Need { program: "ip", package: "iproute2", why: "activates the loopback device in networks of tests" },
    Need { program: "ps", package: "procps", why: "lists the processes of a test that hangs" },
    Need { program: "stty", package: "coreutils", why: "reads the size of terminals in tests" },
    Need { program: "mmdebstrap", package: "mmdebstrap", why: "builds images of Debian 12" },
    Need { program: "ping", package: "iputils-ping", why: "used by nodes in Occopus' ping tutorials" },
    Need { program: "python3", package: "python3-venv", why: "runs a web server in a container, and test peers" },
    Need { program: "strace", package: "strace", why: "records the writes and flushes of the store" },
    Need { program: "newuidmap", package: "uidmap", why: "maps users into the nodes of plain users" },
    Need { program: "qemu-img", package: "qemu-utils", why: "creates disks of virtual machines" },
    Need { program: "lz4", package: "lz4", why: "unpacks the kernel of the small guest" },
    Need { program: "mke2fs", package: "e2fsprogs", why: "creates the disk of the small guest" },
    Need { program: "nft", package: "nftables", why: "gives nodes access to outside networks" },
    Need { program: "iptables", package: "iptables", why: "lets traffic of nodes pass a firewall such as Docker's" },
    Need { program: "pasta", package: "passt", why: "gives a plain user's nodes access to outside networks" },
    Need { program: "ssh-keygen", package: "openssh-client", why: "creates keys; `ssh` logs in to hosts of tests" },
    Need { program: "useradd", package: "passwd", why: "creates users on nodes in tests of cloud-config" },
];

/// Programs for tests that would start as services if they were installed, so they are only unpacked,
/// below `target/tools`.
const PEERS: [Need; 14] = [
    Need { program: "serf", package: "serf", why: "tests our gossip against Serf's own agent" },
    Need { program: "mariadbd", package: "mariadb-server-core", why: "tests logins of health checks" },
    Need { program: "libaio.so.1", package: "libaio1", why: "mariadbd needs it" },
    Need { program: "libnuma.so.1", package: "libnuma1", why: "mariadbd needs it" },
    Need { program: "liburing.so.2", package: "liburing2", why: "mariadbd needs it" },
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
    Need {
        program: "dockerd",
        package: "docker.io containerd runc tini iptables libip4tc2 libip6tc2 libnftnl11 libxtables12",
        why: "runs tasks in containers",
    },
    Need {
        program: "qemu-system-x86_64",
        package: "qemu-system-x86 qemu-system-common qemu-system-data seabios ovmf libbpf1 libcapstone4 libdaxctl1 \
                  libexecs0 libfdt1 libibverbs1 libjpeg62-turbo libkmod2 libndctl6 libnl-3-200 libnl-route-3-200 \
                  libpixman-1-0 libpmem1 libpng16-16 librdmacm1 libslirp0 libvdeplug2 linux-image-cloud-amd64+",
        why: "runs virtual machines; installing it would remove a newer qemu-utils",
    },
    Need {
        program: "podman",
        package: "podman conmon golang-github-containers-common golang-github-containers-image netavark aardvark-dns \
                  libgpgme11 libassuan0 libyajl2 libsubid4 libdevmapper1.02.1",
        why: "runs nodes of the provider `docker`",
    },
    Need { program: "sshd", package: "openssh-server libwrap0", why: "runs on hosts of tests" },
    Need { program: "sudo", package: "sudo", why: "gives accounts on those hosts root's rights" },
    Need { program: "tcsh", package: "tcsh", why: "is the log-in shell of an account on those hosts" },
    Need { program: "busybox", package: "busybox-static", why: "provides the content of container images" },
];

/// Folders for programs and libraries in packages, below `usr`.
const UNPACKED: [&str; 5] = ["bin", "../bin", "sbin", "lib/x86_64-linux-gnu", "lib/aarch64-linux-gnu"];

const FOLDERS: [&str; 6] = ["/usr/local/sbin", "/usr/local/bin", "/usr/sbin", "/usr/bin", "/sbin", "/bin"];

/// Kernel settings for many concurrent systemd nodes, with the required minimum.
const SETTINGS: [(&str, u64); 2] = [("fs.inotify.max_user_instances", 8192), ("fs.inotify.max_user_watches", 524_288)];

pub fn ensure() -> Result<()> {
    raise_settings()?;
    install_missing()?;
    web::install()?;
    install_from_conda()?;
    PEERS.iter().try_for_each(unpack)
}

/// Debian has no server of S3. Without micromamba, the tests that need these programs report that they are skipped.
fn install_from_conda() -> Result<()> {
    let folder = workspace::root().join("target/tools/conda");
    if !is_there("micromamba") || ["minio", "rclone"].iter().all(|program| folder.join("bin").join(program).exists()) {
        return Ok(());
    }
    say("missing: minio and rclone (from conda-forge, in target/tools/conda): storage servers for tests of `copy`");
    let mut create =
        command("micromamba", &["create", "-q", "-y", "-c", "conda-forge", "minio-server", "rclone", "-p"]);
    create.arg(folder);
    shell::run(create)
}

fn install_missing() -> Result<()> {
    let missing: Vec<&Need> = NEEDS.iter().filter(|need| !is_there(need.program)).collect();
    if missing.is_empty() {
        return Ok(());
    }
    for need in &missing {
        say(&format!("missing: {} (package {}): {}", need.program, need.package, need.why));
    }
    install(&missing.iter().map(|need| need.package).collect::<Vec<_>>())?;
    match missing.iter().find(|need| !is_there(need.program)) {
        Some(need) => bail!("{} is still missing after installing {}", need.program, need.package),
        None => Ok(()),
    }
}

/// The command `setup`, which also reports what is installed.
pub(crate) fn run() -> Result<()> {
    let start = Instant::now();
    ensure()?;
    for need in NEEDS.iter().chain(&PEERS) {
        say(&format!("{:10} {}", need.program, need.why));
    }
    say(&format!("everything is installed ({})", seconds(start.elapsed())));
    Ok(())
}

pub fn is_there(program: &str) -> bool {
    FOLDERS.iter().any(|folder| Path::new(folder).join(program).exists())
}

/// Needs root; without it, the tests with nodes are skipped anyway.
fn raise_settings() -> Result<()> {
    for (name, least) in SETTINGS {
        let path = Path::new("/proc/sys").join(name.replace('.', "/"));
        let Ok(text) = fs_err::read_to_string(&path) else { continue };
        if text.trim().parse::<u64>().is_ok_and(|value| value >= least) || !is_root()? {
            continue;
        }
        say(&format!("{name} was {}, and is {least} until the next reboot", text.trim()));
        fs_err::write(&path, least.to_string()).with_context(|| format!("{name} cannot be raised"))?;
    }
    Ok(())
}

pub(crate) fn is_root() -> Result<bool> {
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

/// Without apt, the tests that need the program report that they are skipped.
fn unpack(need: &Need) -> Result<()> {
    let tools = workspace::root().join("target/tools");
    if !is_there("apt-get") || UNPACKED.iter().any(|folder| tools.join("usr").join(folder).join(need.program).exists())
    {
        return Ok(());
    }
    say(&format!("missing: {} (package {}, unpacked to target/tools): {}", need.program, need.package, need.why));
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
