//! Downloads that do not fit or do not end: they leave no file and no process, on the node and on the owner's machine.

use std::io::{Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::path::PathBuf;

use muster_testkit::{Output, PATIENCE, Running, Sandbox, program, require_nodes, wait_for};
use nix::sys::signal::Signal;
use sha2::{Digest as _, Sha256};

const DOWNLOADS: &str = "/var/lib/muster/apply/downloads";
const DOES_NOT_FIT: &str = "does not fit on the disk of";

/// One node without an uplink, which has disks of 20 MiB for its downloads and at `/opt/small`.
struct SmallNode {
    sandbox: Sandbox,
}

impl SmallNode {
    fn new() -> Self {
        require_nodes();
        let mut sandbox = Sandbox::new(program!());
        let temporary = sandbox.root().join("tmp");
        fs_err::create_dir(&temporary).unwrap();
        sandbox.set_variable("TMPDIR", temporary.display().to_string());

        let node = Self { sandbox };
        node.start_up("").wait().success();
        node.shell(&format!(
            "for at in {DOWNLOADS} /opt/small; do mkdir -p $at; mount -t tmpfs -o size=20m small $at; done"
        ));
        node
    }

    fn start_up(&self, files: &str) -> Running {
        let text =
            format!("cluster: small\ngroups:\n  a:\n    image: host\n    files: {{ /etc/note: text, {files} }}\n");
        self.sandbox.write("cluster.yaml", &text);
        self.sandbox.start(&["up", "--yes"])
    }

    fn shell(&self, script: &str) -> String {
        self.sandbox.muster(&["exec", "a-1", "--", "sh", "-ec", script]).success().stdout.trim().to_owned()
    }

    /// Writes a file on the node, and returns the settings that download it from there.
    fn source(&self, name: &str, command: &str) -> String {
        let sum = self.shell(&format!("cd /srv; {command} >{name}; sha256sum <{name} | cut -c-64"));
        format!("url: 'file:///srv/{name}', sha256: '{sum}'")
    }

    #[track_caller]
    fn fails_cleanly(&self, up: Running, cause: &str) {
        let Output { stdout, stderr, .. } = up.wait().exits(1);
        let words = format!("{stdout} {stderr}").split_whitespace().collect::<Vec<_>>().join(" ");
        assert!(words.contains(cause), "{words}");
        assert_eq!(self.shell(&format!("find {DOWNLOADS} /opt/small -type f")), "");
    }

    fn downloads_of_owner(&self) -> Vec<PathBuf> {
        let entries = fs_err::read_dir(self.sandbox.root().join("tmp")).unwrap().map(|entry| entry.unwrap().path());
        entries.filter(|path| path.to_string_lossy().contains("muster-download-")).collect()
    }
}

/// A server on the owner's machine, which the node cannot reach.
struct Server(TcpListener);

impl Server {
    fn new() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        listener.set_nonblocking(true).unwrap();
        Self(listener)
    }

    fn entry(&self, content: &[u8], more: &str) -> String {
        let sum = hex::encode(Sha256::digest(content));
        format!("/opt/file: {{ url: 'http://{}/file', sha256: '{sum}', {more} }}", self.0.local_addr().unwrap())
    }

    /// Answers without a length, so the file ends only with the connection.
    fn answer(&self, content: &[u8]) -> TcpStream {
        let (mut client, _) = wait_for("a request", PATIENCE, || self.0.accept().ok());
        client.set_read_timeout(Some(PATIENCE)).unwrap();
        let mut request = Vec::new();
        while !request.ends_with(b"\r\n\r\n") {
            let mut byte = [0];
            client.read_exact(&mut byte).unwrap();
            request.extend(byte);
        }
        client.write_all(&[b"HTTP/1.0 200 OK\r\n\r\n", content].concat()).unwrap();
        client
    }
}

#[test]
fn a_download_that_does_not_fit_on_the_node_leaves_no_file() {
    let node = SmallNode::new();
    let large = node.source("large", "head -c 30M /dev/zero");
    let medium = node.source("medium", "head -c 12M /dev/zero");
    let archive = node.source("archive", "tar cz large");

    node.fails_cleanly(node.start_up(&format!("/opt/file: {{ {large} }}")), DOES_NOT_FIT);
    let endless = format!("/opt/file: {{ url: 'file:///dev/zero', sha256: '{}' }}", "0".repeat(64));
    node.fails_cleanly(node.start_up(&endless), DOES_NOT_FIT);
    node.fails_cleanly(node.start_up(&format!("/opt/small: {{ {archive}, unpack: true }}")), DOES_NOT_FIT);

    // The download fits, but its copy does not. The later one has been fetched, and is never installed.
    let later = node.source("later", "echo later");
    node.shell("mount -o remount,size=10m /opt/small");
    let both = format!("/opt/small/file: {{ {medium} }}, /srv/z: {{ {later} }}");
    node.fails_cleanly(node.start_up(&both), "does not fit on the disk of /opt/small");

    node.start_up(&format!("/opt/file: {{ {medium} }}")).wait().success();
    assert_eq!(node.shell(&format!("cmp /opt/file /srv/medium; ls -A {DOWNLOADS} | wc -l")), "1");
}

#[test]
fn a_download_in_the_place_of_a_node_leaves_no_process_and_no_file() {
    let node = SmallNode::new();
    let server = Server::new();
    // A client that ends before it has read the answer resets its connection.
    let has_ended = |mut client: TcpStream| {
        client.read(&mut [0]).map_or_else(|error| error.kind() == std::io::ErrorKind::ConnectionReset, |read| read == 0)
    };

    let up = node.start_up(&server.entry(b"all", "timeout: 2s"));
    let client = server.answer(b"");
    node.fails_cleanly(up, "fetching it in the node's place failed");
    assert!(has_ended(client), "curl has outlived its time limit");
    assert_eq!(node.downloads_of_owner(), Vec::<PathBuf>::new());

    let large = vec![0; 30 << 20];
    let up = node.start_up(&server.entry(&large, ""));
    drop(server.answer(&large));
    node.fails_cleanly(up, DOES_NOT_FIT);

    let up = node.start_up(&server.entry(b"all", ""));
    drop(server.answer(b"all"));
    up.wait().success();
    assert_eq!(node.shell("cat /opt/file"), "all");

    let up = node.start_up(&server.entry(b"other", ""));
    let client = server.answer(b"");
    up.signal(Signal::SIGKILL);
    assert!(has_ended(client), "curl has outlived `up`");
    wait_for("the download to be deleted", PATIENCE, || node.downloads_of_owner().is_empty().then_some(()));
}
