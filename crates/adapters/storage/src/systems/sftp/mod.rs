//! SFTP through the system's `ssh`, with its configuration, agents and jump hosts.

mod connection;

use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use muster_ssh::{HostKeys, Problem, Settings, SshError, Target};
use muster_types::Timestamp;
use tokio::process::Command;
use tokio::sync::Mutex;

use crate::error::found;
use crate::location::{join, parent};
use crate::system::{Part, System, Upload};
use crate::{Access, Entry, ErrorKind, Kind, Result, StorageError};
use connection::{Connection, Fields, Packet};

/// If this variable is set, `ssh` has started the program to get a password, and it must print the value.
pub const PASSWORD_VARIABLE: &str = "MUSTER_SFTP_PASSWORD";

// Types of requests.
const OPEN: u8 = 3;
const CLOSE: u8 = 4;
const READ: u8 = 5;
const WRITE: u8 = 6;
const FSTAT: u8 = 8;
const SETSTAT: u8 = 9;
const OPENDIR: u8 = 11;
const READDIR: u8 = 12;
const REMOVE: u8 = 13;
const MKDIR: u8 = 14;
const RMDIR: u8 = 15;
const STAT: u8 = 17;
const RENAME: u8 = 18;
// Flags of `OPEN`.
const FOR_READING: u32 = 1;
const FOR_WRITING: u32 = 2;
const CREATING: u32 = FOR_WRITING | 0x08 | 0x10;
// Flags of attributes.
const SIZE: u32 = 1;
const OWNER: u32 = 2;
const MODE: u32 = 4;
const TIMES: u32 = 8;
const EXTENSIONS: u32 = 1 << 31;
// Extensions of OpenSSH.
const REPLACE: &str = "posix-rename@openssh.com";
const FLUSH: &str = "fsync@openssh.com";
const COPY: &str = "copy-data";

/// The most that all servers accept.
const BLOCK_BYTES: usize = 32 << 10;
const BLOCKS_AT_ONCE: usize = 64;

pub(super) struct Sftp {
    target: Target,
    access: Access,
    folder: PathBuf,
    connection: Mutex<Option<Arc<Connection>>>,
}

/// An open file or folder.
struct Handle {
    connection: Arc<Connection>,
    id: Bytes,
}

fn attributes(fields: &mut Fields) -> Result<Entry> {
    let (flags, mut entry) = (fields.number()?, Entry::default());
    if flags & SIZE != 0 {
        entry.size = fields.offset()?;
    }
    if flags & OWNER != 0 {
        fields.offset()?;
    }
    if flags & MODE != 0 {
        let mode = fields.number()?;
        entry.mode = Some(mode & 0o777);
        (entry.kind, entry.size) = match mode >> 12 {
            0o04 => (Kind::Folder, 0),
            0o10 | 0 => (Kind::File, entry.size),
            _ => (Kind::Special, 0),
        };
    }
    if flags & TIMES != 0 {
        fields.number()?;
        entry.modified = Timestamp::from_second(fields.number()?.into()).ok();
    }
    for _ in 0..if flags & EXTENSIONS == 0 { 0 } else { fields.number()? } {
        fields.text().and_then(|_| fields.text())?;
    }
    Ok(Entry { source_modified: entry.modified, ..entry })
}

impl Handle {
    fn packet(&self, kind: u8) -> Packet {
        Packet::new(kind).text(&self.id)
    }

    /// Closes it after some work, whose error comes first.
    async fn close<T>(&self, result: Result<T>) -> Result<T> {
        let closed = self.connection.ask(self.packet(CLOSE)).await;
        result.and_then(|value| closed.map(|_| value))
    }

    /// Shorter at the end of the file.
    async fn read(&self, range: Range<u64>) -> Result<Vec<u8>> {
        let end = range.end;
        let blocks = stream::iter(range.step_by(BLOCK_BYTES)).map(|start| async move {
            let (wanted, mut block) = (end.min(start + BLOCK_BYTES as u64) - start, Vec::new());
            while let Ok(missing @ 1..) = u32::try_from(wanted.saturating_sub(block.len() as u64)) {
                let packet = self.packet(READ).offset(start + block.len() as u64).number(missing);
                let data = self.connection.ask(packet).await?.map(|mut fields| fields.text()).transpose()?;
                let Some(data) = data.filter(|data| !data.is_empty()) else { break };
                block.extend_from_slice(&data);
            }
            Ok(block)
        });
        blocks.buffered(BLOCKS_AT_ONCE).boxed().try_concat().await
    }

    async fn write(&self, offset: u64, data: &Bytes) -> Result<()> {
        let blocks = stream::iter((0..data.len()).step_by(BLOCK_BYTES)).map(|start| async move {
            let block = &data[start..data.len().min(start + BLOCK_BYTES)];
            self.connection.ask(self.packet(WRITE).offset(offset + start as u64).text(block)).await.map(drop)
        });
        // This version of the protocol has no code for a full disk.
        blocks.buffer_unordered(BLOCKS_AT_ONCE).boxed().try_collect().await.map_err(|error| match error.kind {
            ErrorKind::Failed => {
                StorageError::new(ErrorKind::Full, "the server cannot write; its disk is probably full")
                    .hint("make room, then run the command again")
            }
            _ => error,
        })
    }

    async fn entries(&self) -> Result<Vec<Entry>> {
        let mut entries = Vec::new();
        while let Some(mut fields) = self.connection.ask(self.packet(READDIR)).await? {
            for _ in 0..fields.number()? {
                let (name, _, entry) = (fields.text()?, fields.text()?, attributes(&mut fields)?);
                let kind = if str::from_utf8(&name).is_ok() { entry.kind } else { Kind::Misnamed };
                if name != "." && name != ".." {
                    entries.push(Entry { name: String::from_utf8_lossy(&name).into_owned(), kind, ..entry });
                }
            }
        }
        Ok(entries)
    }
}

impl Sftp {
    pub(super) fn new(host: &str, access: &Access, folder: &Path) -> Result<Self> {
        let invalid = |error: muster_ssh::TargetError| StorageError::new(ErrorKind::Invalid, error.to_string());
        let mut target: Target = host.parse().map_err(invalid)?;
        target.user = access.login.as_ref().map(|login| login.user.clone()).or(target.user);
        target.check().map_err(invalid)?;
        Ok(Self { target, access: access.clone(), folder: folder.to_owned(), connection: Mutex::default() })
    }

    fn command(&self) -> Result<Command> {
        let mut settings =
            Settings { config: self.access.get("MUSTER_SSH_CONFIG").map(PathBuf::from), ..Settings::new("") };
        let (login, mut options) = (self.access.login_for(&self.target.host), Vec::new());
        let mut target = self.target.clone();
        if let Some(login) = &login {
            target.user.get_or_insert_with(|| login.user.clone());
            options.extend(["BatchMode=no", "NumberOfPasswordPrompts=1"]);
        }
        if self.access.login.is_some() {
            muster_stdx::create_private_dir(&self.folder)?;
            settings.config = Some("/dev/null".into());
            settings.host_keys = HostKeys::FirstSeen(self.folder.join("known_hosts"));
            options.push("PreferredAuthentications=password,keyboard-interactive");
        } else if login.is_some() {
            // Otherwise the password would be the answer to the question about an unknown key.
            options.push("StrictHostKeyChecking=yes");
        }
        let mut ssh = settings.sftp(&target, &options.into_iter().map(str::to_owned).collect::<Vec<_>>());
        ssh.envs(self.access.exposed());
        if let Some(login) = login {
            let program = format!("/proc/{}/exe", std::process::id());
            ssh.env("SSH_ASKPASS", program)
                .env("SSH_ASKPASS_REQUIRE", "force")
                .env(PASSWORD_VARIABLE, login.password.expose());
        }
        Ok(ssh)
    }

    async fn connect(&self) -> Result<Arc<Connection>> {
        let mut current = self.connection.lock().await;
        if let Some(connection) = current.clone().filter(|connection| connection.is_alive()) {
            return Ok(connection);
        }
        let explain = |messages: &str| {
            let error = SshError::of_login(&self.target, messages);
            let kind = match error.problem {
                Problem::Denied | Problem::TooManyKeys => ErrorKind::Denied,
                problem if problem.is_temporary() => ErrorKind::Temporary,
                _ => ErrorKind::Failed,
            };
            StorageError::new(kind, error.to_string()).hint(error.problem.hint().replace("HOST", &error.host))
        };
        Ok(Arc::clone(current.insert(Arc::new(Connection::open(self.command()?, explain).await?))))
    }

    async fn order(&self, packet: Packet) -> Result<()> {
        self.connect().await?.ask(packet).await.map(drop)
    }

    async fn handle(&self, packet: Packet) -> Result<Handle> {
        let connection = self.connect().await?;
        Ok(Handle { id: connection.get(packet).await?.text()?, connection })
    }

    async fn open_file(&self, path: &str, flags: u32) -> Result<Handle> {
        self.handle(Packet::new(OPEN).text(path).number(flags).number(0)).await
    }
}

#[async_trait]
impl System for Sftp {
    async fn stat(&self, path: &str) -> Result<Entry> {
        attributes(&mut self.connect().await?.get(Packet::new(STAT).text(path)).await?)
    }

    /// Links to files count as these files.
    async fn list(&self, folder: &str, _: bool) -> Result<Vec<Entry>> {
        let handle = self.handle(Packet::new(OPENDIR).text(folder)).await?;
        let mut entries = handle.close(handle.entries().await).await?;
        for entry in entries.iter_mut().filter(|entry| entry.kind == Kind::Special) {
            if let Ok(linked @ Entry { kind: Kind::File, .. }) = self.stat(&join(folder, &entry.name)).await {
                *entry = Entry { name: entry.name.clone(), ..linked };
            }
        }
        Ok(entries)
    }

    async fn read(&self, path: &str, entry: &Entry, range: Range<u64>) -> Result<Bytes> {
        let (file, length) = (self.open_file(path, FOR_READING).await?, range.end - range.start);
        let reading = async {
            let data = file.read(range).await?;
            let now = attributes(&mut file.connection.get(file.packet(FSTAT)).await?)?;
            let is_same = now.identity() == entry.identity() && data.len() as u64 == length;
            if is_same { Ok(data.into()) } else { Err(StorageError::changed()) }
        };
        file.close(reading.await).await
    }

    async fn begin(&self, upload: &Upload, source: &Entry) -> Result<String> {
        let packet = Packet::new(OPEN).text(upload.partial_path()).number(CREATING);
        let packet = packet.number(MODE).number(source.mode.map_or(0o666, |_| 0o600));
        self.handle(packet).await?.close(Ok(String::new())).await
    }

    async fn write_part(&self, upload: &Upload, part: &Part, data: Bytes) -> Result<String> {
        let file = self.open_file(&upload.partial_path(), FOR_WRITING).await?;
        file.close(file.write(part.range.start, &data).await).await.map(|()| String::new())
    }

    /// The server may have lost its power since.
    async fn confirm(&self, upload: &Upload, parts: &[Part]) -> Result<Vec<Part>> {
        let (file, mut intact) = (self.open_file(&upload.partial_path(), FOR_READING).await?, Vec::new());
        for part in parts {
            if crc32fast::hash(&file.read(part.range.clone()).await?) == part.crc32 {
                intact.push(part.clone());
            }
        }
        file.close(Ok(intact)).await
    }

    async fn finish(&self, upload: &Upload, source: &Entry, _: &[Part]) -> Result<()> {
        let partial = upload.partial_path();
        let file = self.open_file(&partial, FOR_WRITING).await?;
        let flush = file.connection.supports(FLUSH).then(|| Packet::extended(FLUSH).text(&file.id));
        let flushed = if let Some(flush) = flush { file.connection.ask(flush).await.map(drop) } else { Ok(()) };
        file.close(flushed).await?;
        let time = source.modified.and_then(|time| u32::try_from(time.as_second()).ok());
        let flags = source.mode.map_or(0, |_| MODE) | time.map_or(0, |_| TIMES);
        let settings = [Some(flags), source.mode, time, time].into_iter().flatten();
        self.order(settings.fold(Packet::new(SETSTAT).text(&partial), Packet::number)).await?;
        self.rename(&partial, &upload.path).await.map(drop)
    }

    async fn abort(&self, upload: &Upload) -> Result<()> {
        found(self.remove(&upload.partial_path(), Kind::File).await).map(drop)
    }

    async fn copy(&self, from: &str, source: &Entry, to: &Upload) -> Result<bool> {
        if !self.connect().await?.supports(COPY) {
            return Ok(false);
        }
        self.begin(to, source).await?;
        let input = self.open_file(from, FOR_READING).await?;
        let copying = async {
            let output = self.open_file(&to.partial_path(), FOR_WRITING).await?;
            // The length zero means up to the end.
            let packet = Packet::extended(COPY).text(&input.id).offset(0).offset(0).text(&output.id).offset(0);
            output.close(output.connection.ask(packet).await).await
        };
        input.close(copying.await).await?;
        if self.stat(from).await?.identity() != source.identity() {
            return Err(StorageError::changed());
        }
        self.finish(to, source, &[]).await.map(|()| true)
    }

    async fn rename(&self, from: &str, to: &str) -> Result<bool> {
        let can_replace = self.connect().await?.supports(REPLACE);
        if !can_replace {
            self.stat(from).await?;
            found(self.remove(to, Kind::File).await)?;
        }
        let packet = if can_replace { Packet::extended(REPLACE) } else { Packet::new(RENAME) };
        self.order(packet.text(from).text(to)).await.map(|()| true)
    }

    async fn make_folder(&self, path: &str) -> Result<()> {
        match found(self.stat(path).await)? {
            Some(entry) if entry.is_folder() => Ok(()),
            Some(_) => Err(StorageError::new(ErrorKind::Exists, "it is a file, not a folder")),
            None if ["", "/"].contains(&path) => Err(StorageError::not_found()),
            None => {
                self.make_folder(parent(path)).await?;
                self.order(Packet::new(MKDIR).text(path).number(0)).await
            }
        }
    }

    async fn remove(&self, path: &str, kind: Kind) -> Result<()> {
        self.order(Packet::new(if kind == Kind::Folder { RMDIR } else { REMOVE }).text(path)).await
    }
}
