//! Runs Debian's Docker for the benchmark, from an image layer that contains it, in separate namespaces. The machine's
//! network, its files and any Docker installed on it are not affected.

use std::net::IpAddr;
use std::os::unix::process::ExitStatusExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, bail};
use xtask::shell::{command, describe, read, run};

/// The packages in the layer.
pub(super) const PACKAGES: &str = "docker.io,iptables";
/// The cgroup of its containers.
const CGROUP: &str = "muster-bench-docker";
/// Concurrent `docker run`s; more are not faster.
const AT_ONCE: u32 = 16;
const START_WAIT: Duration = Duration::from_secs(30);
pub(super) const IMAGE: &str = "ssh-node";

/// `$1`: a temporary folder; `$2`: the layers, top first. Runs as the first process of its namespaces.
const START: &str = r#"set -e
root="$1/root"
mkdir "$root" "$1/upper" "$1/work" "$1/data"
mount -t overlay -o "lowerdir=$2,upperdir=$1/upper,workdir=$1/work" overlay "$root"
mount --rbind /sys "$root/sys"
mount --rbind /dev "$root/dev"
mount -t proc proc "$root/proc"
mount -t tmpfs tmpfs "$root/run"
mount -t tmpfs tmpfs "$root/tmp"
mount --bind "$1/data" "$root/mnt"
chroot "$root" /usr/sbin/ip link set lo up
exec chroot "$root" /bin/sh -c "PATH=/usr/sbin:/usr/bin:/sbin:/bin
dockerd --data-root /mnt --host unix:///run/docker.sock --storage-driver overlay2 --oom-score-adjust 0 \
    --exec-opt native.cgroupdriver=cgroupfs --cgroup-parent /$3 >/mnt/log 2>&1
cat >/dev/null"
"#;

/// What each container runs: the same commands as a node, and then sshd.
pub(super) const SSHD: &str = "/usr/lib/muster/ssh-host-keys; mkdir -p /run/sshd; exec /usr/sbin/sshd";

/// The network of plain containers.
#[derive(Clone, Copy)]
pub(super) enum Network {
    /// Shared by all containers of the engine, without names.
    Default,
    /// Created for them, like that of a cluster. Docker then starts a DNS server for each container.
    Own,
}

pub(super) struct Docker {
    /// The `unshare` process, whose end also ends the namespaces.
    holder: Child,
    /// The first process of the namespaces.
    first: u32,
    folder: PathBuf,
}

impl Docker {
    /// Starts Docker, waits until it responds, and imports the base image.
    pub(super) fn start(folder: PathBuf, layers: &[PathBuf], base: &Path) -> Result<Self> {
        fs_err::create_dir(&folder)?;
        let lower = layers.iter().map(|layer| layer.display().to_string()).collect::<Vec<_>>().join(":");
        let options = ["--mount", "--net", "--pid", "--fork", "--kill-child", "--propagation=private"];
        let mut unshare = command("unshare", &options);
        unshare.args(["sh", "-c", START, "sh"]).arg(&folder).args([&lower, CGROUP]);
        // The open input keeps the namespaces alive if dockerd fails, so that its log can be read.
        let holder = unshare.stdin(Stdio::piped()).spawn().context("cannot start `unshare`")?;
        let mut docker = Self { first: 0, holder, folder };
        docker.wait()?;
        docker.import(base)?;
        Ok(docker)
    }

    fn wait(&mut self) -> Result<()> {
        let until = Instant::now() + START_WAIT;
        loop {
            if let Some(status) = self.holder.try_wait()? {
                bail!("its namespaces could not be set up: {status}");
            }
            let holder = self.holder.id();
            let children = fs_err::read_to_string(format!("/proc/{holder}/task/{holder}/children")).unwrap_or_default();
            if let Some(first) = children.split_whitespace().next().and_then(|pid| pid.parse().ok()) {
                self.first = first;
                let mut version = self.inside("docker version");
                if version.stdout(Stdio::null()).stderr(Stdio::null()).status()?.success() {
                    return Ok(());
                }
            }
            if Instant::now() > until {
                let log = fs_err::read_to_string(self.folder.join("data/log")).unwrap_or_default();
                let why = log.lines().last().unwrap_or("it said nothing");
                bail!("dockerd does not answer: {why}");
            }
            std::thread::sleep(Duration::from_millis(100));
        }
    }

    fn import(&self, base: &Path) -> Result<()> {
        let mut tar = command("tar", &["--create", "--one-file-system", "--directory"]);
        tar.arg(base).arg(".").stdout(Stdio::piped());
        let mut packing = tar.spawn().context("cannot start `tar`")?;
        let mut import = self.inside(&format!("docker import - {IMAGE}"));
        import.stdin(packing.stdout.take().context("tar has an output")?).stdout(Stdio::null());
        run(import)?;
        let packed = packing.wait()?;
        // It may end with a broken pipe after everything has been read.
        if !packed.success() && packed.signal().is_none() {
            bail!("{} ended with {packed}", describe(&tar));
        }
        Ok(())
    }

    /// A shell command that runs next to the daemon.
    fn inside(&self, script: &str) -> Command {
        let target = format!("--target={}", self.first);
        let script = format!("PATH=/usr/sbin:/usr/bin:/sbin:/bin; {script}");
        command("nsenter", &[&target, "--mount", "--net", "--pid", "--root", "--wd", "sh", "-c", &script])
    }

    /// The same command in the containers' network namespace, with this daemon as its container engine.
    pub(super) fn beside(&self, command: &Command) -> Command {
        let mut beside = Command::new("nsenter");
        beside.arg(format!("--net=/proc/{}/ns/net", self.first)).arg(command.get_program()).args(command.get_args());
        let variables = command.get_envs().filter_map(|(name, value)| Some((name, value?)));
        beside.env_clear().envs(variables);
        beside.env("DOCKER_HOST", format!("unix:///proc/{}/root/run/docker.sock", self.first));
        if let Some(folder) = command.get_current_dir() {
            beside.current_dir(folder);
        }
        beside
    }

    /// The first process in the containers' network namespace.
    pub(super) fn first(&self) -> u32 {
        self.first
    }

    /// Runs this many containers with sshd, and returns the time until all have sent their banner.
    pub(super) fn greeted(&self, count: u32, network: Network) -> Result<Duration> {
        let (create, name) = match network {
            Network::Default => ("true", "bridge"),
            Network::Own => ("docker network create own >/dev/null", "own"),
        };
        let begun = Instant::now();
        let script = format!(
            "{create} && seq {count} | \
             xargs -P{AT_ONCE} -I{{}} docker run --detach --network {name} {IMAGE} sh -c '{SSHD} -D' >/dev/null && \
             docker inspect --format '{{{{.NetworkSettings.Networks.{name}.IPAddress}}}}' $(docker ps --quiet)"
        );
        let listed = read(self.inside(&script))?;
        let addresses: Vec<IpAddr> = listed.lines().map(str::parse).collect::<Result<_, _>>()?;
        if addresses.len() != count as usize {
            bail!("{count} containers were started and {} run", addresses.len());
        }
        super::banners::wait(self.first, &addresses)?;
        let took = begun.elapsed();
        run({
            let mut remove =
                self.inside("docker rm --force $(docker ps --all --quiet) && docker network prune --force");
            remove.stdout(Stdio::null());
            remove
        })?;
        Ok(took)
    }
}

impl Drop for Docker {
    fn drop(&mut self) {
        // This ends everything in its namespaces, including mounts. Without containers, only the parent cgroup
        // remains.
        self.holder.kill().and_then(|()| self.holder.wait().map(drop)).ok();
        let hierarchies = fs_err::read_dir("/sys/fs/cgroup").into_iter().flatten().flatten();
        let own = Path::new("/sys/fs/cgroup").join(CGROUP);
        for folder in hierarchies.map(|hierarchy| hierarchy.path().join(CGROUP)).chain([own]) {
            if folder.is_dir() {
                remove_cgroups(&folder);
            }
        }
    }
}

/// The processes have been killed, but may take a moment to disappear.
fn remove_cgroups(folder: &Path) {
    let below = fs_err::read_dir(folder).into_iter().flatten().flatten().map(|entry| entry.path());
    below.filter(|path| path.is_dir()).for_each(|path| remove_cgroups(&path));
    let until = Instant::now() + Duration::from_secs(5);
    while fs_err::remove_dir(folder).is_err() && Instant::now() < until {
        std::thread::sleep(Duration::from_millis(10));
    }
}
