//! Machines for test servers of clouds: each has its own network, processes and files, and runs sshd and its user data.

use std::collections::HashMap;
use std::net::Ipv4Addr;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::atomic::{AtomicU32, Ordering};

use parking_lot::Mutex;
use tempfile::TempDir;

use crate::PATIENCE;
use crate::ssh_hosts::TOOLS;
use crate::{Inside, Network, Sandbox, debian, require_networks, skipped, wait_for};

const BOOT: &str = include_str!("cloud_machines.sh");
const DEBIAN: &str = include_str!("cloud_debian.sh");
const PACKAGES: &str = "cloud-init,curl,iproute2,mariadb-server,munge,slurm-client,slurmctld,slurmd,slurmdbd,sudo";
const IMAGE: &str = include_str!("cloud_image.sh");
const SUPERVISE: &str = include_str!("../../../clients/ssh/src/install/supervise.sh");
const BASE: &str = "base";
const WRITABLE: &str = "the test's folder can be written";

/// The owner is 10.91.0.1, and reaches public addresses (10.91.0.0/16) but not private ones (10.92.0.0/16). Nothing else can be
/// reached from anywhere. All machines end when this is dropped.
pub struct CloudMachines {
    folder: TempDir,
    owner: Network,
    router: Network,
    running: Mutex<HashMap<String, Running>>,
    boots: AtomicU32,
}

pub struct Boot<'a> {
    pub id: &'a str,
    pub private: Ipv4Addr,
    pub public: Option<Ipv4Addr>,
    /// A shell script, which runs at the first boot.
    pub user_data: &'a [u8],
    /// `None`, or a name that no image has: this machine's system without an agent.
    pub image: Option<&'a str>,
}

struct Running {
    process: Child,
    /// Its interface at the router.
    link: String,
}

impl CloudMachines {
    #[expect(clippy::new_without_default, reason = "it creates networks")]
    pub fn new() -> Self {
        if !Path::new(TOOLS).join("usr/sbin/sshd").exists() {
            skipped("machines need sshd, which `cargo xtask setup` unpacks");
        }
        require_networks();
        let folder = tempfile::Builder::new().prefix("muster-cloud-").tempdir().expect(WRITABLE);
        let (owner, router) = (Network::new(), Network::new());
        let link = format!("ip link add owner type veth peer name cloud netns {}; ip link set owner up", owner.path());
        shell(&router, &format!("{link}; ip addr add 10.92.0.1/32 dev owner; ip route add 10.91.0.1 dev owner"));
        shell(&router, "echo 1 >/proc/sys/net/ipv4/ip_forward");
        shell(&owner, "ip link set cloud up; ip addr add 10.91.0.1/32 dev cloud");
        shell(&owner, "ip route add 10.91.0.0/16 via 10.92.0.1 dev cloud onlink");
        let machines = Self { folder, owner, router, running: Mutex::default(), boots: AtomicU32::new(0) };
        fs_err::create_dir_all(machines.image(None)).expect(WRITABLE);
        run(Command::new("sh").args(["-c", IMAGE]).env("tools", TOOLS).current_dir(machines.image(None)));
        machines
    }

    /// Moves this thread, and what it starts, to the owner's network.
    pub fn enter(&self) -> Inside {
        self.owner.enter()
    }

    /// Makes all machines boot Debian 12 with systemd, cloud-init and the packages of Slurm. Builds that system, so it must be
    /// called before `enter`, with a sandbox that has the shared images.
    pub fn use_debian(&self, sandbox: &Sandbox) {
        fs_err::write(self.folder.path().join("layers"), debian::layers(sandbox, PACKAGES)).expect(WRITABLE);
        run(Command::new("find").args(["usr", "etc", "-mindepth", "1", "-delete"]).current_dir(self.image(None)));
    }

    /// Lets the owner reach private addresses, as a VPN does.
    pub fn route_private(&self) {
        shell(&self.owner, "ip route add 10.92.0.0/16 via 10.92.0.1 dev cloud onlink");
    }

    /// Adds the network of another machine of the owner, which reaches what the owner does. Returns it with its address.
    pub fn add_site(&self, number: usize) -> (Network, String) {
        let (site, link, prefix) = (Network::new(), format!("site{number}"), format!("10.93.{number}"));
        let lines = [
            format!("ip link add {link} type veth peer name uplink netns {}", site.path()),
            format!(
                "ip addr add {prefix}.1/24 dev {link}; ip link set {link} up; echo 1 >/proc/sys/net/ipv4/ip_forward"
            ),
            format!("nft 'add table ip {link}; add chain ip {link} out {{ type nat hook postrouting priority 100; }}'"),
            format!("nft 'add rule ip {link} out ip saddr {prefix}.2 oifname \"cloud\" masquerade'"),
        ];
        shell(&self.owner, &lines.join("\n"));
        shell(
            &site,
            &format!(
                "ip addr add {prefix}.2/24 dev uplink; ip link set uplink up; ip route add default via {prefix}.1"
            ),
        );
        (site, format!("{prefix}.2"))
    }

    /// While it is not connected, packets from and to the site are dropped silently.
    pub fn set_site_connected(&self, number: usize, is_connected: bool) {
        let table = format!("ip cut{number}");
        let chain = |name: &str, hook: &str, field: &str| {
            format!(
                "add chain {table} {name} {{ type filter hook {hook} priority 0; }}; \
                 add rule {table} {name} ip {field} 10.93.{number}.2 drop"
            )
        };
        let (sent, received) = (chain("sent", "prerouting", "saddr"), chain("received", "postrouting", "daddr"));
        let script = if is_connected {
            format!("delete table {table}")
        } else {
            format!("add table {table}; {sent}; {received}")
        };
        shell(&self.owner, &format!("nft '{script}'"));
    }

    /// The files that an image adds to this machine's system.
    pub fn image(&self, name: Option<&str>) -> PathBuf {
        self.folder.path().join("images").join(name.unwrap_or(BASE))
    }

    /// Adds an image that has the agent.
    pub fn image_with_program(&self, name: &str, program: &Path) {
        run(Command::new("cp").arg("-a").arg(self.image(None)).arg(self.image(Some(name))));
        let folder = self.image(Some(name)).join("usr/local/lib/muster");
        crate::stripped::install_for_hosts(program, &self.image(Some(name)));
        fs_err::write(folder.join("supervise"), SUPERVISE).expect(WRITABLE);
        fs_err::set_permissions(folder.join("supervise"), std::fs::Permissions::from_mode(0o755)).expect(WRITABLE);
    }

    /// Adds an image with the files of a machine.
    pub fn snapshot(&self, id: &str, name: &str) {
        run(Command::new("cp").arg("-a").arg(self.root(id)).arg(self.image(Some(name))));
    }

    /// Returns at once. A machine that has run before keeps its files.
    pub fn boot(&self, boot: &Boot<'_>) {
        self.power_off(boot.id);
        let place = self.folder.path().join(boot.id);
        fs_err::create_dir_all(&place).expect(WRITABLE);
        fs_err::remove_file(place.join("wired")).ok();
        fs_err::write(place.join("user-data"), boot.user_data).expect(WRITABLE);
        let console = fs_err::File::create(place.join("console")).expect(WRITABLE).into_parts().0;
        let link = format!("m{}", self.boots.fetch_add(1, Ordering::Relaxed));
        let mut command = Command::new("unshare");
        command.args(["--net", "--mount", "--uts", "--ipc", "--pid", "--fork", "--kill-child", "sh", "-c", BOOT]);
        command.env("place", place).env("image", self.image(boot.image.filter(|_| self.image(boot.image).exists())));
        command.env("router", self.router.path()).env("link", &link).env("private", boot.private.to_string());
        command.env("public", boot.public.map(|address| address.to_string()).unwrap_or_default());
        command.env("debian", [DEBIAN, debian::START_SYSTEMD].concat());
        command.env("cgroup", debian::cgroup_for(self.folder.path()).join(&link));
        command.stdin(Stdio::piped()).stdout(console.try_clone().expect(WRITABLE)).stderr(console);
        let process = command.spawn().expect("`unshare` can be started");
        self.running.lock().insert(boot.id.to_owned(), Running { process, link });
    }

    /// Gives a running machine a public address.
    pub fn set_public(&self, id: &str, address: Ipv4Addr) {
        let running = self.running.lock();
        let Some(Running { process, link }) = running.get(id) else { return };
        let wired = self.folder.path().join(id).join("wired");
        wait_for("the machine's network", PATIENCE, || wired.exists().then_some(()));
        shell(&Network::of(process.id()), &format!("ip addr replace {address}/32 dev eth0"));
        shell(&self.router, &format!("ip route replace {address} dev {link}"));
    }

    /// The same, and its former public address stops working.
    pub fn replace_public(&self, id: &str, address: Ipv4Addr) {
        self.set_public(id, address);
        let running = self.running.lock();
        let Some(Running { process, .. }) = running.get(id) else { return };
        let script = format!(
            "ip route replace 10.91.0.0/16 via 10.92.0.1 dev eth0 onlink src {address}
             ip -o addr | grep -o '10.91.[0-9.]*/32' | grep -vxF {address}/32 | xargs -rn1 ip addr del dev eth0"
        );
        shell(&Network::of(process.id()), &script);
    }

    /// False also after it has run `poweroff`.
    pub fn is_running(&self, id: &str) -> bool {
        self.running.lock().get_mut(id).is_some_and(|running| matches!(running.process.try_wait(), Ok(None)))
    }

    pub fn power_off(&self, id: &str) {
        let running = self.running.lock().remove(id);
        drop(running);
    }

    pub fn remove(&self, id: &str) {
        self.power_off(id);
        // It may never have booted.
        fs_err::remove_dir_all(self.folder.path().join(id)).ok();
    }

    /// The files that the machine has written.
    pub fn root(&self, id: &str) -> PathBuf {
        self.folder.path().join(id).join("upper")
    }

    pub fn console(&self, id: &str) -> String {
        fs_err::read_to_string(self.folder.path().join(id).join("console")).unwrap_or_default()
    }
}

impl Drop for CloudMachines {
    fn drop(&mut self) {
        self.running.lock().clear();
        debian::remove_cgroups(self.folder.path());
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        // Waiting closes its standard input.
        self.process.wait().expect("a process of ours can be waited for");
    }
}

fn shell(network: &Network, script: &str) {
    let _inside = network.enter();
    run(Command::new("sh").args(["-ec", script]));
}

fn run(command: &mut Command) {
    let output = command.output().expect("the system's programs can be started");
    assert!(output.status.success(), "{command:?}: {}", String::from_utf8_lossy(&output.stderr));
}
