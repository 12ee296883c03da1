//! Starts Debian's servers for tests: unpacked by `cargo xtask setup`, run for one test on loopback, in separate namespaces that
//! end with it. The machine's own files and servers are not affected.

pub(crate) mod http_mock;
pub mod kubernetes;
pub(crate) mod mail;
pub(crate) mod postgres;

use std::io::{Read as _, Write as _};
use std::net::{Ipv4Addr, TcpStream};
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use muster_sys::process::LiveProcess;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use tempfile::TempDir;

use crate::{Network, PATIENCE, free_port, require_networks, skipped, wait_for};

pub(crate) const TOOLS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../../target/tools");

/// `$1`: the folder with the unpacked packages, mounted over the machine's own files; then the command.
const START: &str = r#"set -e
mount -t overlay -o "lowerdir=$1/usr:/usr" overlay /usr
shift
exec "$@""#;

const REDIS: &str = r#"set -- --port "$PORT"
test -z "$CERTIFICATE" || set -- --port 0 --tls-port "$PORT" --tls-auth-clients no \
    --tls-cert-file "$CERTIFICATE/cert.pem" --tls-key-file "$CERTIFICATE/key.pem" --tls-ca-cert-file "$CERTIFICATE/cert.pem"
exec redis-server "$@" --bind 127.0.0.1 --save "" --appendonly yes --appendfsync always --dir "$HOME""#;

const RABBITMQ: &str = r#"export ERL_EPMD_PORT="$EPMD" ERL_EPMD_ADDRESS=127.0.0.1 RABBITMQ_DIST_PORT="$DISTRIBUTION" \
    RABBITMQ_NODENAME=muster@localhost RABBITMQ_NODE_IP_ADDRESS=127.0.0.1 RABBITMQ_NODE_PORT="$PORT" \
    RABBITMQ_MNESIA_BASE="$HOME/data" RABBITMQ_LOG_BASE="$HOME/log" RABBITMQ_PID_FILE="$HOME/pid" \
    RABBITMQ_CONFIG_FILE="$HOME/rabbitmq" RABBITMQ_CONF_ENV_FILE="$HOME/env" RABBITMQ_ENABLED_PLUGINS_FILE="$HOME/plugins"
test ! -e "$HOME/advanced.config" || export RABBITMQ_ADVANCED_CONFIG_FILE="$HOME/advanced.config"
test -z "$CERTIFICATE" || cat > "$HOME/rabbitmq.conf" <<END
listeners.tcp = none
listeners.ssl.default = 127.0.0.1:$PORT
ssl_options.certfile = $CERTIFICATE/cert.pem
ssl_options.keyfile = $CERTIFICATE/key.pem
END
exec /usr/lib/rabbitmq/lib/rabbitmq_server-*/sbin/rabbitmq-server"#;

const DOCKER: &str = r#"ip link set lo up
test -z "$CERTIFICATE" || set -- --host "tcp://127.0.0.1:$PORT" --tlsverify \
    --tlscacert "$CERTIFICATE/cert.pem" --tlscert "$CERTIFICATE/cert.pem" --tlskey "$CERTIFICATE/key.pem"
exec dockerd "$@" --data-root "$HOME/data" --exec-root "$HOME/run" --pidfile "$HOME/pid" \
    --host "unix://$HOME/docker.sock" --storage-driver overlay2 --oom-score-adjust 0 --bridge none \
    --iptables=false --ip6tables=false --ip-forward=false --ip-masq=false \
    --exec-opt native.cgroupdriver=cgroupfs --cgroup-parent "/$CGROUP" --log-level warn"#;

/// Its cgroups have a name of its own choice, and go with its containers.
const PODMAN: &str = r#"mount -t overlay -o "lowerdir=$TOOLS/etc:/etc" overlay /etc
mount -t tmpfs tmpfs /run
exec podman --root "$HOME/data" --runroot "$HOME/run" --network-config-dir "$HOME/networks" --storage-driver overlay \
    --network-backend netavark --cgroup-manager cgroupfs --runtime runc system service --time 0 "unix://$HOME/docker.sock""#;

/// A running server; it ends when this is dropped.
pub struct Server {
    program: &'static str,
    script: &'static str,
    environment: Vec<(&'static str, String)>,
    folder: TempDir,
    /// The `unshare` process, whose end also ends the namespaces.
    holder: Option<Child>,
    port: u16,
    is_tls: bool,
    cgroup: Option<String>,
    /// Of its own.
    has_network: bool,
}

/// A self-signed certificate for `localhost`. It must outlive the servers that use it.
pub struct Certificate(TempDir);

impl Certificate {
    #[expect(clippy::new_without_default, reason = "it makes files")]
    pub fn new() -> Self {
        let made = rcgen::generate_simple_self_signed(["localhost".to_owned()]).expect("a certificate can be made");
        let folder = tempfile::tempdir().expect("there is a place for temporary files");
        for (name, text) in [("cert.pem", made.cert.pem()), ("key.pem", made.signing_key.serialize_pem())] {
            fs_err::write(folder.path().join(name), text).expect("a file can be written");
        }
        Self(folder)
    }

    /// The file for `SSL_CERT_FILE` of clients that must trust the certificate.
    pub fn file(&self) -> PathBuf {
        self.0.path().join("cert.pem")
    }

    pub fn key(&self) -> PathBuf {
        self.0.path().join("key.pem")
    }
}

impl Server {
    /// Redis with persistent data.
    pub fn redis(certificate: Option<&Certificate>) -> Self {
        let server = Self::new("redis-server", REDIS);
        server.showing(certificate).started()
    }

    /// `RabbitMQ` with the user `guest`.
    pub fn rabbitmq(certificate: Option<&Certificate>) -> Self {
        let mut server = Self::new("rabbitmq-server", RABBITMQ).showing(certificate);
        server.environment.extend([("EPMD", free_port().to_string()), ("DISTRIBUTION", free_port().to_string())]);
        server.started()
    }

    /// Docker, whose containers are in a network that only they can reach. It has one image, `ubuntu`, with a shell and the usual small programs.
    pub fn docker() -> Self {
        Self::docker_with_tls(None)
    }

    /// With a certificate, it also listens on `port` in its network, for clients that have the same certificate.
    pub fn docker_with_tls(certificate: Option<&Certificate>) -> Self {
        let mut server = Self::new("dockerd", DOCKER).showing(certificate);
        let cgroup = format!("muster-test-{}", server.port);
        server.environment.push(("CGROUP", cgroup.clone()));
        server.cgroup = Some(cgroup);
        server.has_network = true;
        let server = server.started();
        server.import("ubuntu");
        server
    }

    /// As `docker`, with the API that both have.
    pub fn podman() -> Self {
        let mut server = Self::new("podman", PODMAN);
        server.environment.push(("TOOLS", TOOLS.to_owned()));
        server.has_network = true;
        let server = server.started();
        server.import("ubuntu");
        server
    }

    pub fn port(&self) -> u16 {
        self.port
    }

    /// Where the containers of an engine can be reached by their addresses.
    pub fn network(&self) -> Network {
        let holder = self.holder.as_ref().expect("it runs");
        Network::of(holder.id())
    }

    fn new(program: &'static str, script: &'static str) -> Self {
        let is_there =
            ["usr/bin", "usr/sbin"].iter().any(|folder| Path::new(TOOLS).join(folder).join(program).exists());
        if !is_there {
            skipped(&format!("{program} is not unpacked; `cargo xtask setup` does it"));
        }
        require_networks();
        let folder =
            tempfile::Builder::new().prefix("muster-").tempdir().expect("there is a place for temporary files");
        let port = free_port();
        let (environment, holder, cgroup) = (Vec::new(), None, None);
        Self { program, script, environment, folder, holder, port, is_tls: false, cgroup, has_network: false }
    }

    /// Accepts only TLS connections if there is a certificate.
    fn showing(mut self, certificate: Option<&Certificate>) -> Self {
        self.is_tls = certificate.is_some();
        let folder = certificate.map(|certificate| certificate.0.path().display().to_string());
        self.environment.push(("CERTIFICATE", folder.unwrap_or_default()));
        self
    }

    fn started(mut self) -> Self {
        self.start();
        self
    }

    /// `amqp://…`, `redis://…` or `unix://…`.
    pub fn address(&self) -> String {
        match (self.program, self.is_tls) {
            ("redis-server", false) => format!("redis://127.0.0.1:{}", self.port),
            ("redis-server", true) => format!("rediss://localhost:{}", self.port),
            ("rabbitmq-server", false) => format!("amqp://guest:guest@127.0.0.1:{}/%2f", self.port),
            ("rabbitmq-server", true) => format!("amqps://guest:guest@localhost:{}/%2f", self.port),
            _ => format!("unix://{}", self.socket().display()),
        }
    }

    /// That of a container engine.
    pub fn socket(&self) -> PathBuf {
        self.folder.path().join("docker.sock")
    }

    /// Kills it, like a crash. Its files are kept.
    pub fn kill(&mut self) {
        if let Some(mut holder) = self.holder.take() {
            let children = children(&holder);
            holder.kill().and_then(|()| holder.wait()).expect("a process of ours can be ended");
            // The first process of a namespace ends after all others. Until then their ports are in use.
            for child in children.split_whitespace().flat_map(str::parse).filter(|_| !std::thread::panicking()) {
                wait_for(&format!("the end of {}", self.program), PATIENCE, || LiveProcess::read(child).err());
            }
        }
    }

    /// Stops its main process, like a machine that is too busy to run it. It continues in the background after this time.
    pub fn stall(&self, time: Duration) -> JoinHandle<()> {
        let process = children(self.holder.as_ref().expect("it runs"));
        let process = Pid::from_raw(process.trim().parse().expect("`unshare` has one child"));
        kill(process, Signal::SIGSTOP).expect("a process of ours can be stopped");
        std::thread::spawn(move || {
            std::thread::sleep(time);
            kill(process, Signal::SIGCONT).expect("a process of ours can be continued");
        })
    }

    /// Settings of `RabbitMQ`, such as `{consumer_timeout, 1000}`, which apply from the next start. Empty for the defaults.
    pub fn configure(&self, settings: &[&str]) {
        let text = format!("[{{rabbit, [{}]}}].\n", settings.join(", "));
        fs_err::write(self.folder.path().join("advanced.config"), text).expect("a file can be written");
    }

    /// Starts it, or starts it again at the same address.
    pub fn start(&mut self) {
        self.kill();
        let options = ["--pid", "--fork", "--kill-child", "--mount", "--mount-proc", "--propagation=private"];
        let mut command = Command::new("unshare");
        command.args(options).args(if self.has_network { &["--net"][..] } else { &[] });
        command.args(["sh", "-c", START, "sh", TOOLS, "sh", "-c", self.script]);
        // Some write files into the folder that they are started in.
        command.current_dir(self.folder.path()).env("HOME", self.folder.path()).env("PORT", self.port.to_string());
        command.envs(self.environment.iter().map(|(name, value)| (name, value)));
        let log = fs_err::File::create(self.folder.path().join("log.txt")).expect("a file can be made").into_parts().0;
        command.stdin(Stdio::null()).stderr(log.try_clone().expect("a file can be shared")).stdout(log);
        self.holder = Some(command.spawn().expect("`unshare` can be started"));
        let begun = Instant::now();
        wait_for(self.program, Duration::MAX, || {
            let ended = self.holder.as_mut().and_then(|holder| holder.try_wait().ok().flatten());
            assert!(ended.is_none(), "{} ended: {}", self.program, self.log());
            assert!(begun.elapsed() < PATIENCE, "{} does not answer: {}", self.program, self.log());
            self.answers().then_some(())
        });
    }

    fn log(&self) -> String {
        fs_err::read_to_string(self.folder.path().join("log.txt")).unwrap_or_default()
    }

    fn answers(&self) -> bool {
        let ask = |question: &[u8], answer: &str| {
            let mut stream = TcpStream::connect((Ipv4Addr::LOCALHOST, self.port)).ok()?;
            stream.set_read_timeout(Some(Duration::from_secs(5))).ok()?;
            stream.write_all(question).ok()?;
            let mut text = vec![0; answer.len()];
            stream.read_exact(&mut text).ok()?;
            (text == answer.as_bytes()).then_some(())
        };
        match self.program {
            "redis-server" | "rabbitmq-server" if self.is_tls => {
                TcpStream::connect((Ipv4Addr::LOCALHOST, self.port)).is_ok()
            }
            "redis-server" => ask(b"PING\r\n", "+PONG").is_some(),
            // It responds to the protocol header with a method on channel 0.
            "rabbitmq-server" => ask(b"AMQP\0\0\x09\x01", "\x01\0\0").is_some(),
            _ => self.docker_api("GET", "/_ping", &[]).is_some_and(|answer| answer.contains("200 OK")),
        }
    }

    /// Calls the container engine's API; returns the complete response.
    fn docker_api(&self, method: &str, path: &str, body: &[u8]) -> Option<String> {
        let mut stream = UnixStream::connect(self.socket()).ok()?;
        let length = body.len();
        let head =
            format!("{method} {path} HTTP/1.0\r\nContent-Type: application/x-tar\r\nContent-Length: {length}\r\n\r\n");
        stream.write_all(head.as_bytes()).and_then(|()| stream.write_all(body)).ok()?;
        let mut answer = Vec::new();
        stream.read_to_end(&mut answer).ok()?;
        Some(String::from_utf8_lossy(&answer).into_owned())
    }

    /// Creates a small image with this name.
    pub fn import(&self, name: &str) {
        let root = self.folder.path().join("image");
        let programs = root.join("bin");
        fs_err::create_dir_all(&programs).expect("a folder can be made");
        crate::copy_program(&Path::new(TOOLS).join("bin/busybox"), &programs.join("busybox"));
        let busybox = Command::new(programs.join("busybox")).args(["--install", "-s"]).arg(&programs).status();
        assert!(busybox.expect("busybox runs").success());
        for entry in fs_err::read_dir(&programs).expect("it was just made").flatten() {
            // The links contain the program's current path.
            if entry.file_name() != "busybox" {
                fs_err::remove_file(entry.path()).expect("a link can be removed");
                fs_err::os::unix::fs::symlink("busybox", entry.path()).expect("a link can be made");
            }
        }
        self.import_root(name, &root);
        fs_err::remove_dir_all(&root).expect("what was made can be removed");
    }

    /// Makes an image of a root file system.
    pub fn import_root(&self, name: &str, root: &Path) {
        let mut tar = Command::new("tar");
        let tar = tar.arg("-C").arg(root).args(["--one-file-system", "-c", "."]).output().expect("there is `tar`");
        let answer = self.docker_api("POST", &format!("/images/create?fromSrc=-&repo={name}"), &tar.stdout);
        assert!(answer.as_ref().is_some_and(|answer| answer.contains("sha256:")), "{answer:?}");
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        self.kill();
        let Some(cgroup) = &self.cgroup else { return };
        let top = Path::new("/sys/fs/cgroup");
        let hierarchies = fs_err::read_dir(top).into_iter().flatten().flatten().map(|entry| entry.path());
        for folder in hierarchies.chain([top.to_owned()]).map(|hierarchy| hierarchy.join(cgroup)) {
            remove_cgroups(&folder);
        }
    }
}

/// The processes have been killed, but may take a moment to disappear.
fn remove_cgroups(folder: &Path) {
    let below = fs_err::read_dir(folder).into_iter().flatten().flatten().map(|entry| entry.path());
    below.filter(|path| path.is_dir()).for_each(|path| remove_cgroups(&path));
    let gone = || (!folder.exists() || fs_err::remove_dir(folder).is_ok()).then_some(());
    if !std::thread::panicking() {
        wait_for("the end of a container's cgroup", Duration::from_secs(10), gone);
    }
}

fn children(holder: &Child) -> String {
    fs_err::read_to_string(format!("/proc/{0}/task/{0}/children", holder.id())).unwrap_or_default()
}
