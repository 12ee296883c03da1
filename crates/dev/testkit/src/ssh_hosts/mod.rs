//! Hosts with a real sshd, in a network of their own: some on the owner's side, some behind a jump host.

mod imitation;
mod intranet;
mod used;

use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use tempfile::TempDir;

pub use self::imitation::Imitation;
pub use self::used::UsedHost;
use crate::network::Network;
use crate::{Inside, PATIENCE, Repository, debian, require_networks, skipped, wait_for};

pub const TOOLS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../../target/tools");
const LIGHT: &str = include_str!("light.sh");
const WRITABLE: &str = "the test's folder can be written";
/// What the account `asked` has to say to `sudo`.
const PASSWORD: &str = "open sesame";
const PASSWORD_HASH: &str =
    "$6$muster$kOmjHed6CLnNRtKsHAR5ujM.ZcmdXDYXKx/Q1/T.xYx6nyNGTSfuncXiYKNBGUMkL2GMczLcUCX2Uj31tptlQ/";

/// Hosts `a1`, `a2`… that the owner reaches, also as `n1`, `n2`…, `gate`, and `b1`, `b2`… that only `gate` reaches. All end when this is dropped.
///
/// A key lets the owner in as `root`, `admin` (with `sudo`), `asked` (with `sudo` and a password), `plain` (without `sudo`) and
/// `csh` (whose shell that is). They have no init that knows services; `reboot` works.
///
/// The hosts are in use: `remote` and the group `faculty` come from an NSS module, `/etc/site.conf` is private with an ACL and an
/// extended attribute, `/data` is a mount with a file, and all share `/nfs`, which has the home of `remote` with a key.
///
/// These hosts start in a moment. [`Self::used`] gives slower ones, with systemd, real services and disks.
pub struct SshHosts {
    folder: TempDir,
    holder: Child,
    network: Network,
    /// Only used hosts have one.
    repository: Option<Repository>,
}

impl SshHosts {
    pub fn new(near: u8, behind: u8) -> Self {
        Self::start(near, behind, None)
    }

    /// Hosts that have the agent's program already, which saves its transfer.
    pub fn with_program(near: u8, program: &Path) -> Self {
        Self::start(near, 0, Some(program))
    }

    fn start(near: u8, behind: u8, program: Option<&Path>) -> Self {
        if !["usr/sbin/sshd", "usr/lib/libnss_extrausers.so.2"].iter().all(|file| Path::new(TOOLS).join(file).exists())
        {
            skipped("sshd or its NSS module is not unpacked; `cargo xtask setup` does it");
        }
        require_networks();
        let folder = new_folder(program);
        let hosts = hosts(near, behind);
        write_settings(folder.path(), &hosts, "root");
        let mut arguments = vec![TOOLS.to_owned()];
        arguments.extend(hosts.iter().map(|(name, place)| format!("{name},{place}")));
        Self::hold(folder, LIGHT, &arguments)
    }

    /// Runs a script as the first process of new namespaces, and waits until it is ready.
    fn hold(folder: TempDir, script: &str, arguments: &[String]) -> Self {
        let mut command = Command::new("unshare");
        command.args(["--net", "--mount", "--pid", "--fork", "--kill-child", "--mount-proc", "sh", "-c", script, "sh"]);
        command.arg(folder.path()).args(arguments);
        let log = fs_err::File::create(folder.path().join("log")).expect("a file can be made").into_parts().0;
        command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(log);
        let mut holder = command.spawn().expect("`unshare` can be started");
        wait_for("hosts with sshd", PATIENCE, || {
            let ended = holder.try_wait().expect("a process of ours can be waited for");
            let log = || fs_err::read_to_string(folder.path().join("log")).unwrap_or_default();
            assert!(ended.is_none(), "the hosts ended: {}", log());
            folder.path().join("ready").exists().then_some(())
        });
        let network = Network::of(holder.id());
        Self { folder, holder, network, repository: None }
    }

    /// Settings for `ssh -F`, with the names of the hosts.
    pub fn config(&self) -> PathBuf {
        self.folder.path().join("ssh_config")
    }

    /// The private key that all hosts let in.
    pub fn key(&self) -> PathBuf {
        self.folder.path().join("key")
    }

    pub fn password(&self) -> &'static str {
        PASSWORD
    }

    /// Where the hosts can be reached: for this thread and what it starts.
    pub fn enter(&self) -> Inside {
        self.network.enter()
    }

    /// Runs a script as root on a host, past everything that is tested.
    pub fn run(&self, host: &str, script: &str) -> String {
        if self.are_used() {
            return self.host(host).console(script).success().stdout;
        }
        let inside = self.enter();
        let output = Command::new("ssh").arg("-F").arg(self.config()).args([host, script]).output();
        drop(inside);
        let output = output.expect("there is `ssh`");
        let (stdout, stderr) = (String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
        assert!(output.status.success(), "{host}: `{script}`: {stdout}{stderr}");
        stdout.into_owned()
    }
}

impl Drop for SshHosts {
    fn drop(&mut self) {
        // The rest ends with the first process of its namespace.
        self.holder.kill().and_then(|()| self.holder.wait()).expect("a process of ours can be ended");
        debian::remove_cgroups(self.folder.path());
    }
}

/// A folder with the keys, the password and the program that hosts get.
fn new_folder(program: Option<&Path>) -> TempDir {
    let folder = tempfile::Builder::new().prefix("muster-hosts-").tempdir().expect("there is a place for files");
    for key in ["key", "host_key"] {
        let mut command = Command::new("ssh-keygen");
        command.args(["-qt", "ed25519", "-N", "", "-f"]).arg(folder.path().join(key));
        assert!(command.status().expect("there is `ssh-keygen`").success());
    }
    fs_err::write(folder.path().join("password_hash"), PASSWORD_HASH).expect("a file can be written");
    if let Some(program) = program {
        crate::stripped::install_for_hosts(program, &folder.path().join("installed"));
    }
    folder
}

/// Names, with bridges and addresses.
fn hosts(near: u8, behind: u8) -> Vec<(String, String)> {
    let behind = (1..=behind).map(|number| (format!("b{number}"), format!("yard,10.92.0.{}", 10 + number)));
    let gate = ("gate".to_owned(), "street,10.91.0.2,yard,10.92.0.1".to_owned());
    [gate].into_iter().chain(near_hosts(near)).chain(behind).collect()
}

fn near_hosts(count: u8) -> Vec<(String, String)> {
    (1..=count).map(|number| (format!("a{number}"), format!("street,10.91.0.{}", 10 + number))).collect()
}

fn first_address(place: &str) -> &str {
    place.split(',').nth(1).expect("each has one")
}

fn write_settings(folder: &Path, hosts: &[(String, String)], user: &str) {
    let host_key = fs_err::read_to_string(folder.join("host_key.pub")).expect("it was just made");
    let (key, known_hosts) = (folder.join("key"), folder.join("known_hosts"));
    let mut config = String::new();
    let mut known = String::new();
    for (name, place) in hosts {
        let address = first_address(place);
        let jump = if name.starts_with('b') { "  ProxyJump gate\n" } else { "" };
        let other_name = name.replace('a', "n");
        config.extend(["Host ", name, " ", &other_name, "\n  HostName ", address, "\n", jump]);
        known.extend([address, " ", &host_key]);
    }
    let all = format!(
        "Host *\n  User {user}\n  IdentityFile {}\n  IdentitiesOnly yes\n  UserKnownHostsFile {}\n",
        key.display(),
        known_hosts.display()
    );
    fs_err::write(folder.join("ssh_config"), config + &all).expect("a file can be written");
    fs_err::write(known_hosts, known).expect("a file can be written");
}
