//! Starts used hosts, which boot systemd from disks of their own, and makes them fail as real machines do.

use std::net::Ipv4Addr;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::OnceLock;

use super::{SshHosts, WRITABLE, near_hosts, new_folder, write_settings};
use crate::{Output, PATIENCE, Repository, Running, Sandbox, debian, require_networks, skipped, wait_for};

const SITE: &str = include_str!("used_site.sh");
const HOST: &str = include_str!("used_host.sh");
const PACKAGES: &str = "cron,curl,git,nftables,nginx-light,postgresql,python3-apt,python3-venv,unzip";
const BOOT_ID: &str = "cat /proc/sys/kernel/random/boot_id";

/// One of the hosts of [`SshHosts::used`].
pub struct UsedHost<'a> {
    site: &'a SshHosts,
    name: &'a str,
}

impl SshHosts {
    /// Hosts `a1`, `a2`… with Debian 12, on which systemd runs sshd, nginx, `postgres` and cron. They have the agent's program
    /// already, which saves its transfer.
    ///
    /// The owner logs in as `asked`, or on request as `admin` or `plain`, but not as `root`. `/data` is the disk `/dev/sdb`, with
    /// the file `measurements`. apt knows only [`Self::repository`].
    ///
    /// The first call of a process may download packages, so its thread must not be in the network of a test.
    pub fn used(count: u8, program: &Path) -> Self {
        static LAYERS: OnceLock<String> = OnceLock::new();

        let build = || debian::layers(&Sandbox::new(program).with_images(), PACKAGES);
        Self::with_system(count, program, || LAYERS.get_or_init(build).clone(), "")
    }

    /// `traits` is a script that changes the system before its first boot.
    pub(super) fn with_system(count: u8, program: &Path, layers: impl FnOnce() -> String, traits: &str) -> Self {
        require_networks();
        let folder = new_folder(Some(program));
        let cgroup = debian::cgroup_for(folder.path());
        if !Path::new("/dev/loop-control").exists() || !cgroup.with_file_name("cgroup.controllers").exists() {
            skipped("used hosts need loop devices and cgroup v2");
        }

        let write = |name: &str, text: &str| fs_err::write(folder.path().join(name), text).expect(WRITABLE);
        write("layers", &format!("{}/installed:{}", folder.path().display(), layers()));
        write("traits", traits);
        write("cgroup", &cgroup.to_string_lossy());
        write("used_host.sh", HOST);
        write("start_systemd.sh", debian::START_SYSTEMD);
        let repository = Repository::new();
        symlink(repository.folder(), folder.path().join("repository")).expect(WRITABLE);

        let names = near_hosts(count);
        write_settings(folder.path(), &names, "asked");
        let mut hosts = Self::hold(folder, SITE, &[]);
        hosts.repository = Some(repository);
        for (name, place) in &names {
            hosts.host(name).assemble(super::first_address(place));
        }
        for (name, _) in &names {
            hosts.host(name).wait_booted();
        }
        hosts
    }

    pub fn host<'a>(&'a self, name: &'a str) -> UsedHost<'a> {
        assert!(self.are_used(), "only the hosts of `SshHosts::used` have power and disks");
        UsedHost { site: self, name }
    }

    /// Hosts see a package that is added here after their next `apt-get update`.
    pub fn repository(&self) -> &Repository {
        self.repository.as_ref().expect("only the hosts of `SshHosts::used` have a repository")
    }

    pub(super) fn are_used(&self) -> bool {
        self.repository.is_some()
    }
}

impl UsedHost<'_> {
    /// Runs a script as root, and needs neither sshd nor the network. It fails while the host is off.
    pub fn console(&self, script: &str) -> Output {
        self.call(&["console", script])
    }

    /// False also after the host has run `poweroff`.
    pub fn is_on(&self) -> bool {
        self.file("on").exists()
    }

    /// Returns when the host has booted.
    pub fn power_on(&self) {
        assert!(!self.is_on(), "{} is on already", self.name);
        self.call(&["power_on"]).success();
        self.wait_booted();
    }

    /// The host's disks lose what has not been flushed, and its connections are not closed.
    pub fn cut_power(&self) {
        self.call(&["cut_power"]).success();
        wait_for("the end of the host", PATIENCE, || (!self.is_on()).then_some(()));
    }

    /// Lets systemd stop all units, and returns when the host has booted again.
    pub fn reboot(&self) {
        let former = self.console(BOOT_ID).success().stdout;
        // The command may end with the host.
        self.console("systemctl reboot");
        self.wait_for_answer("the next boot", BOOT_ID, |id| !id.is_empty() && id != former);
        self.wait_booted();
    }

    /// Waits until systemd has started all units, or has given up on them.
    pub fn wait_booted(&self) {
        let script = "until [ -e /run/systemd/private ]; do sleep 0.1; done; systemctl is-system-running --wait";
        self.wait_for_answer("the end of the boot", script, |state| matches!(state.trim(), "running" | "degraded"));
    }

    /// Takes all free space of the disk with this folder, also for root. Deleting `FOLDER/filler` frees it.
    pub fn fill(&self, folder: &str) {
        let script = format!(
            "cd '{folder}' || exit
             fallocate --length $(df --block-size=1 --output=avail . | tail -n 1) filler
             sync --file-system .
             dd if=/dev/zero bs=4k >>filler"
        );
        let output = self.console(&script);
        assert!(output.stderr.contains("No space left on device"), "{output}");
    }

    /// Pulls out `/dev/sdb`. A mount of it fails with I/O errors, and the host boots without it.
    pub fn detach_disk(&self) {
        self.call(&["detach_disk"]).success();
    }

    /// Brings `/dev/sdb` back, without mounting it.
    pub fn attach_disk(&self) {
        self.call(&["attach_disk"]).success();
    }

    /// Boots with a new `/dev/sdb` of this size, such as `1G`.
    pub fn replace_disk(&self, size: &str) {
        self.console("sync").success();
        self.cut_power();
        self.call(&["add_data_disk", size]).success();
        self.power_on();
    }

    pub fn address(&self) -> Ipv4Addr {
        read(&self.file("address")).parse().expect("only addresses are written there")
    }

    /// Gives the host another address in 10.91.0.0/24, now and at each boot. Its name follows it, as with DHCP and DNS.
    pub fn set_address(&self, address: Ipv4Addr) {
        let former = self.address();
        fs_err::write(self.file("address"), address.to_string()).expect(WRITABLE);
        edit(&self.site.config(), |text| text.replace(&format!(" {former}\n"), &format!(" {address}\n")));
        edit(&self.known_hosts(), |text| text.replace(&format!("{former} "), &format!("{address} ")));
        if self.is_on() {
            self.console(&format!("ip addr del {former}/24 dev eth0 && ip addr add {address}/24 dev eth0")).success();
        }
    }

    /// Boots a new system, with another machine id and host key. The data disk stays as it is.
    pub fn reinstall(&self) {
        if self.is_on() {
            self.cut_power();
        }
        self.call(&["install_system"]).success();
        self.power_on();
    }

    /// Replaces the host's key in the owner's `known_hosts`, as an administrator does after a reinstallation.
    pub fn accept_host_key(&self) {
        let start = format!("{} ", self.address());
        let key = read(&self.file("host_key.pub"));
        edit(&self.known_hosts(), |text| {
            let others: String = text.split_inclusive('\n').filter(|line| !line.starts_with(&start)).collect();
            format!("{others}{start}{key}")
        });
    }

    /// Begins the first boot.
    fn assemble(&self, address: &str) {
        fs_err::create_dir_all(self.file("")).expect(WRITABLE);
        fs_err::write(self.file("address"), address).expect(WRITABLE);
        for function in ["install_system", "add_data_disk", "power_on"] {
            self.call(&[function]).success();
        }
        self.accept_host_key();
    }

    fn wait_for_answer(&self, what: &str, script: &str, is_expected: impl Fn(&str) -> bool) {
        wait_for(&format!("{what} of {}", self.name), PATIENCE, || {
            assert!(self.is_on(), "{} is off: {}", self.name, read(&self.file("log")));
            is_expected(&self.console(script).stdout).then_some(())
        });
    }

    /// Calls a function of `used_host.sh`.
    fn call(&self, words: &[&str]) -> Output {
        let holder = self.site.holder.id();
        let folder = self.site.folder.path();
        let mut command = Command::new("nsenter");
        command.args([format!("--target={holder}"), format!("--pid=/proc/{holder}/ns/pid_for_children")]);
        command.args(["--mount", "--net", "sh"]).arg(folder.join("used_host.sh"));
        command.arg(folder).arg(self.name).args(words);
        Running::start(command).wait()
    }

    fn file(&self, name: &str) -> PathBuf {
        self.site.folder.path().join("hosts").join(self.name).join(name)
    }

    fn known_hosts(&self) -> PathBuf {
        self.site.folder.path().join("known_hosts")
    }
}

fn read(path: &Path) -> String {
    fs_err::read_to_string(path).expect("the fixture has written it")
}

fn edit(path: &Path, change: impl FnOnce(&str) -> String) {
    fs_err::write(path, change(&read(path))).expect(WRITABLE);
}
