//! Sends files to hosts: hashes and compresses each file once for all hosts.

use std::fs::File;
use std::io::{Seek as _, SeekFrom};
use std::net::SocketAddr;
use std::os::fd::AsRawFd as _;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use aws_lc_rs::digest;
use muster_types::shell::quote;
use tokio::sync::OnceCell;

use crate::session::{RemoteFile, Session};
use crate::{Problem, SshError};

/// A link that carries so many bytes within `TRIAL` is faster than `gzip`. Smaller files are not compressed.
const TRIAL_BYTES: u64 = 12 << 20;
const TRIAL: Duration = Duration::from_millis(500);

const DOWNLOAD: &str = include_str!("download.sh");

/// A file of this machine.
pub struct Payload {
    path: PathBuf,
    /// Lower-case hex of SHA-256.
    sha256: String,
    size: u64,
    /// Created for the first slow transfer, without a name, so that nothing is left behind. `None` inside: this machine has no `gzip`.
    packed: OnceCell<Option<File>>,
}

/// `hash FILE` prints the SHA-256, with any program that the host has. OpenSSL is several times as fast as the others.
const HASH: &str = r#"hash() {
    { openssl dgst -sha256 -r <"$1" || sha256sum <"$1" || shasum -a 256 <"$1"; } 2>/dev/null | cut -c1-64
}
"#;

/// Prints `there` and ends if the host has the file `$f`. Otherwise it creates the folder `$d` for it.
const PROBE: &str = r#"if [ -f "$f" ] && [ "$(hash "$f")" = "$sha" ]; then
    [ "$(stat -c %a "$f")" = "$mode" ] || chmod "$mode" "$f"; echo there; exit
fi
umask 022; d=$(dirname "$f"); mkdir -p "$d" || exit 1
rm -f "$f".new.[0-9]*
"#;

/// Prints how to unpack a file, and the free disk space of the folder `$d` in KiB. `df` knows no size of some file
/// systems in memory.
pub(crate) const ROOM: &str = r#"if command -v gzip >/dev/null 2>&1; then printf 'gzip '; else printf 'plain '; fi
df -Pk "$d" | awk 'NR == 2 && $2 > 0 { print $4 }'
"#;

/// Verifies the output of the function `content`, and replaces the old file with it atomically.
const TAKE: &str = r#"umask 077; new=$f.new.$$
trap 'rm -f "$new"' EXIT; trap 'exit 1' HUP PIPE TERM
content >"$new" || exit 1
[ "$(hash "$new")" = "$sha" ] || { echo "the SHA-256 of the copy of $f is wrong" >&2; exit 1; }
sync "$new" 2>/dev/null
chmod "$mode" "$new" && mv -f "$new" "$f"
"#;

/// A file that a host lacks and has room for.
pub(crate) struct Transfer<'a> {
    session: &'a Session,
    payload: &'a Payload,
    /// The start of each script.
    head: String,
    /// The script that stores the output of the function `content`.
    take: &'static str,
    has_gzip: bool,
}

impl Payload {
    /// Reads the file once, for its hash.
    pub async fn of_file(path: &Path) -> std::io::Result<Self> {
        let file = path.to_owned();
        let (sha256, size) =
            tokio::task::spawn_blocking(move || hash(&file)).await.map_err(std::io::Error::other)??;
        Ok(Self { path: path.to_owned(), sha256, size, packed: OnceCell::new() })
    }

    pub fn sha256(&self) -> &str {
        &self.sha256
    }

    pub fn path(&self) -> &Path {
        &self.path
    }

    pub fn size(&self) -> u64 {
        self.size
    }

    /// The start of each script about its copy at `to`.
    pub(crate) fn head(&self, to: &RemoteFile) -> String {
        format!("{HASH}f={}; sha={}; mode={:o}\n", quote(&to.path), self.sha256, to.mode)
    }

    /// The compressed file, if compression is possible.
    async fn packed(&self) -> Option<PathBuf> {
        let packed = self.packed.get_or_init(async || self.pack().await.ok()).await.as_ref()?;
        // Opening this path again reads from the start.
        Some(format!("/proc/self/fd/{}", packed.as_raw_fd()).into())
    }

    /// Runs `gzip`, which is on every machine and faster than a library in a debug build.
    async fn pack(&self) -> std::io::Result<File> {
        let file = tempfile::tempfile()?;
        let mut gzip = tokio::process::Command::new("gzip");
        gzip.arg("-1").kill_on_drop(true).stdin(fs_err::File::open(&self.path)?.into_parts().0);
        let status = gzip.stdout(file.try_clone()?).stderr(Stdio::null()).status().await?;
        if status.success() { Ok(file) } else { Err(std::io::Error::other("gzip failed")) }
    }
}

/// The hash in `FILE.sha256`, if that has the same modification time as the file, and the file's size.
fn prepared_hash(path: &Path) -> Option<(String, u64)> {
    let prepared = path.with_added_extension("sha256");
    let file = fs_err::metadata(path).ok()?;
    let is_current = fs_err::metadata(&prepared).ok()?.modified().ok()? == file.modified().ok()?;
    let digest = hex::decode(fs_err::read_to_string(prepared).ok()?.trim()).ok()?;
    is_current.then(|| (hex::encode(digest), file.len()))
}

fn hash(path: &Path) -> std::io::Result<(String, u64)> {
    // Tests would otherwise hash the large debug build hundreds of times.
    if cfg!(debug_assertions)
        && let Some(prepared) = prepared_hash(path)
    {
        return Ok(prepared);
    }

    let mut file = fs_err::File::open(path)?;
    let mut context = digest::Context::new(&digest::SHA256);
    let mut buffer = vec![0; 1 << 20];
    let mut size = 0;
    loop {
        let length = std::io::Read::read(&mut file, &mut buffer)?;
        if length == 0 {
            let digest = context.finish();
            return Ok((hex::encode(digest), size));
        }
        context.update(&buffer[..length]);
        size += length as u64;
    }
}

impl Session {
    /// Copies a file to the host atomically, and creates its folders. Returns false if the host already had the file.
    pub async fn send(&self, payload: &Payload, to: &RemoteFile) -> Result<bool, SshError> {
        let Some(transfer) = self.prepare(payload, to).await? else { return Ok(false) };
        transfer.upload().await.map(|_| true)
    }

    /// `None` if the host already has the file.
    pub(crate) async fn prepare<'a>(
        &'a self,
        payload: &'a Payload,
        to: &RemoteFile,
    ) -> Result<Option<Transfer<'a>>, SshError> {
        let head = payload.head(to);
        let answer = self.run(&format!("{head}{PROBE}{ROOM}")).await?.text()?;
        if answer.trim() == "there" {
            return Ok(None);
        }
        Transfer::new(self, payload, to, &answer).map(Some)
    }
}

impl<'a> Transfer<'a> {
    /// `room` is the output of `ROOM`.
    pub(crate) fn new(
        session: &'a Session,
        payload: &'a Payload,
        to: &RemoteFile,
        room: &str,
    ) -> Result<Self, SshError> {
        let words: Vec<&str> = room.split_whitespace().collect();
        let (unpack, free) = match words[..] {
            [unpack @ ("gzip" | "plain")] => (unpack, None),
            [unpack, free] => (unpack, free.parse::<u64>().ok()),
            _ => return Err(SshError::new(session.name(), Problem::Failed, format!("it said `{}`", room.trim()))),
        };
        if let Some(free) = free.filter(|free| free * 1024 < payload.size) {
            let detail = format!("{} MB are free for {}, which has {} MB", free >> 10, to.path, payload.size >> 20);
            return Err(SshError::new(session.name(), Problem::DiskFull, detail));
        }
        Ok(Self { session, payload, head: payload.head(to), take: TAKE, has_gzip: unpack == "gzip" })
    }

    /// Stores the file with another script, whose output the transfer returns. `variables` are set for it.
    pub(crate) fn stored_by(self, variables: &str, take: &'static str) -> Self {
        Self { head: self.head + variables, take, ..self }
    }

    /// Takes the file from a copy on the host. `open` is a script that opens that copy as descriptor 4.
    pub(crate) async fn copy_on_host(&self, open: &str) -> Result<String, SshError> {
        let Self { session, head, take, .. } = self;
        session.run(&format!("{head}{open}content() {{ cat <&4; }}\n{take}")).await?.text()
    }

    /// Sends the file from this machine. On a slow link, it begins again with the compressed file.
    pub(crate) async fn upload(&self) -> Result<String, SshError> {
        let plain = self.open(&self.payload.path)?;
        if !self.has_gzip || self.payload.size <= TRIAL_BYTES {
            return self.feed(plain, "cat").await;
        }
        if !self.payload.packed.initialized() {
            let (mut position, mut upload) = (plain.try_clone(), Box::pin(self.feed(plain, "cat")));
            if let Ok(result) = tokio::time::timeout(TRIAL, &mut upload).await {
                return result;
            }
            // At the end of its input, the host removes the incomplete copy. It may allow no other session until then.
            let is_cut = position.as_mut().is_ok_and(|file| {
                file.stream_position().is_ok_and(|sent| sent < TRIAL_BYTES) && file.seek(SeekFrom::End(0)).is_ok()
            });
            if !is_cut {
                return upload.await;
            }
            if let (Ok(output), _) = tokio::join!(upload, self.payload.packed()) {
                return Ok(output);
            }
        }
        match self.payload.packed().await {
            Some(packed) => self.feed(self.open(&packed)?, "gzip -dc").await,
            None => self.feed(self.open(&self.payload.path)?, "cat").await,
        }
    }

    fn open(&self, path: &Path) -> Result<File, SshError> {
        let unreadable = |error: std::io::Error| SshError::new(self.session.name(), Problem::Failed, error.to_string());
        Ok(fs_err::File::open(path).map_err(unreadable)?.into_parts().0)
    }

    async fn feed(&self, file: File, unpack: &str) -> Result<String, SshError> {
        let Self { session, head, take, .. } = self;
        let file = tokio::io::BufReader::with_capacity(1 << 20, tokio::fs::File::from_std(file));
        session.feed(&format!("{head}content() {{ {unpack}; }}\n{take}"), file).await?.text()
    }

    /// Makes the host fetch the file from an HTTP server that has it under its hash.
    pub(crate) async fn download(&self, server: SocketAddr) -> Result<String, SshError> {
        let Self { session, payload, head, take, .. } = self;
        let variables =
            format!("server='{server}'; ip={}; port={}; size={}\n", server.ip(), server.port(), payload.size);
        session.run(&format!("{head}{variables}{DOWNLOAD}{take}")).await?.text()
    }
}
