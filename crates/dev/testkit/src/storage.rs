//! Real storage servers for tests: `MinIO` for S3, and rclone for `WebDAV` and HTTP. `cargo xtask setup` installs them.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use tempfile::TempDir;

use crate::PATIENCE;
use crate::servers::TOOLS;
use crate::{Sandbox, free_port, skipped, wait_for};

pub const ACCESS_KEY: &str = "tester";
pub const SECRET_KEY: &str = "secret/of+the=tester";

/// Ends when it is dropped.
pub struct StorageServer {
    command: Command,
    process: Option<Child>,
    folder: TempDir,
    pub address: String,
}

/// `None`, with a reason, if it is not installed.
pub fn program(name: &str) -> Option<PathBuf> {
    let path = Path::new(TOOLS).join("conda/bin").join(name);
    if !path.exists() {
        skipped(&format!("`{name}` is missing: install micromamba, and run `cargo xtask setup`"));
    }
    path.exists().then_some(path)
}

/// Gives a sandbox the keys of the S3 servers.
pub fn with_keys(sandbox: Sandbox) -> Sandbox {
    sandbox
        .with_variable("AWS_ACCESS_KEY_ID", ACCESS_KEY.into())
        .with_variable("AWS_SECRET_ACCESS_KEY", SECRET_KEY.into())
}

/// Bytes that do not repeat, the same for each seed.
pub fn content(seed: u64, bytes: usize) -> Vec<u8> {
    let mut state = seed.wrapping_mul(0x9E37_79B9_7F4A_7C15) | 1;
    let mut data = vec![0; bytes.next_multiple_of(8)];
    for word in data.chunks_exact_mut(8) {
        state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        word.copy_from_slice(&(state ^ (state >> 32)).to_le_bytes());
    }
    data.truncate(bytes);
    data
}

impl StorageServer {
    pub fn s3() -> Option<Self> {
        Self::s3_at(&format!("127.0.0.1:{}", free_port()), &std::env::temp_dir())
    }

    /// Its data is in a new folder in `parent`.
    pub fn s3_at(address: &str, parent: &Path) -> Option<Self> {
        let mut command = Command::new(program("minio")?);
        command.env_clear().envs([("MINIO_ROOT_USER", ACCESS_KEY), ("MINIO_ROOT_PASSWORD", SECRET_KEY)]);
        // `CI` allows a folder on the root disk.
        command.envs([("MINIO_BROWSER", "off"), ("MINIO_UPDATE", "off"), ("MINIO_CI_CD", "on")]);
        command.args(["server", "--quiet", "--address", address, "data"]);
        Some(Self::new(command, address, parent))
    }

    /// `protocol` is `webdav` or `http`. The user and the password are the keys above.
    pub fn web(protocol: &str) -> Option<Self> {
        let (mut command, address) = (Command::new(program("rclone")?), format!("127.0.0.1:{}", free_port()));
        command.env_clear().envs([("RCLONE_USER", ACCESS_KEY), ("RCLONE_PASS", SECRET_KEY)]);
        command.args(["serve", protocol, "--addr", &address, "data"]);
        Some(Self::new(command, &address, &std::env::temp_dir()))
    }

    fn new(mut command: Command, address: &str, parent: &Path) -> Self {
        let folder = tempfile::tempdir_in(parent).expect("a folder can be created");
        fs_err::create_dir(folder.path().join("data")).expect("a folder can be created");
        command.env("HOME", folder.path()).current_dir(folder.path());
        command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
        let mut server = Self { command, process: None, folder, address: address.to_owned() };
        server.start();
        server
    }

    pub fn start(&mut self) {
        self.process = Some(self.command.spawn().expect("it is installed"));
        let answers = || {
            let (mut stream, mut status) = (TcpStream::connect(&self.address).ok()?, [0; 10]);
            stream.write_all(b"GET / HTTP/1.0\r\n\r\n").and_then(|()| stream.read_exact(&mut status)).ok()?;
            (status[9] != b'5').then_some(())
        };
        wait_for("the storage server", PATIENCE, answers);
    }

    pub fn kill(&mut self) {
        if let Some(mut process) = self.process.take() {
            process.kill().and_then(|()| process.wait()).expect("it is our child");
        }
    }

    pub fn s3_url(&self, path: &str) -> String {
        format!("s3+http://{}/{path}", self.address)
    }

    pub fn data(&self) -> PathBuf {
        self.folder.path().join("data")
    }

    /// The multipart uploads that S3 has neither completed nor aborted.
    pub fn open_uploads(&self) -> usize {
        let below =
            |folder: PathBuf| fs_err::read_dir(folder).into_iter().flatten().flatten().map(|entry| entry.path());
        below(self.data().join(".minio.sys/multipart"))
            .flat_map(below)
            .filter(|upload| upload.join("xl.meta").exists())
            .count()
    }
}

impl Drop for StorageServer {
    fn drop(&mut self) {
        self.kill();
    }
}
