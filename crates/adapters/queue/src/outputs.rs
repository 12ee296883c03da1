//! Stores output that exceeds the limit of a result or is followed live: one file for each stream, or rows on a server.

use std::io::{self, Read as _, Seek as _, SeekFrom, Write as _};
use std::path::{Path, PathBuf};

use muster_sql::{Connection, params};
use muster_store::Durability;
use muster_task::{OutputChunk, RunId, Stream, TaskId};
use tokio::sync::watch;

use crate::error::Fault;
use crate::place::{OUTPUT, Place};
use crate::rows::natural;

/// In the folder of the queue.
pub(crate) const FOLDER: &str = "output";
/// Most bytes of one stream of one run. The rest is discarded; the result contains the total length.
const STREAM_BYTES_MAX: u64 = 1 << 30;
/// The size of the rows that a file becomes.
const ROW_BYTES: u64 = 256 << 10;

pub(crate) struct Outputs {
    place: Place,
    /// Changes with every chunk that arrives.
    arrivals: watch::Sender<u64>,
}

impl Outputs {
    pub(crate) fn new(place: Place) -> Self {
        Self { place, arrivals: watch::Sender::new(0) }
    }

    pub(crate) fn arrivals(&self) -> watch::Receiver<u64> {
        self.arrivals.subscribe()
    }

    pub(crate) fn append(&self, chunks: &[OutputChunk]) -> Result<(), Fault> {
        match &self.place {
            Place::Folder(folder) => {
                for chunk in chunks {
                    let mut file =
                        open_to_append(&folder.join(FOLDER), chunk.run.task, &name(chunk.run, chunk.stream))?;
                    let length = file.metadata()?.len();
                    file.write_all(new_part(chunk, length))?;
                }
            }
            Place::Server(server) => {
                let connection = server.connection(&OUTPUT)?;
                let append_all = || chunks.iter().try_for_each(|chunk| append_row(&connection, chunk));
                connection.transaction(Durability::ProcessCrash, append_all)?;
            }
        }
        self.arrived();
        Ok(())
    }

    /// Wakes the readers that follow the output.
    pub(crate) fn arrived(&self) {
        self.arrivals.send_modify(|arrivals| *arrivals += 1);
    }

    /// Reads up to `limit` bytes from `offset`; `None` if nothing of the stream was uploaded.
    pub(crate) fn read(&self, run: RunId, stream: Stream, offset: u64, limit: u64) -> Result<Option<Vec<u8>>, Fault> {
        let name = name(run, stream);
        let folder = match &self.place {
            Place::Folder(folder) => folder_of(&folder.join(FOLDER), run.task),
            Place::Server(server) => return read_rows(&server.connection(&OUTPUT)?, run.task, &name, offset, limit),
        };
        let mut file = match fs_err::File::open(folder.join(name)) {
            Ok(file) => file,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(error.into()),
        };
        file.seek(SeekFrom::Start(offset))?;
        let mut bytes = Vec::new();
        file.take(limit).read_to_end(&mut bytes)?;
        Ok(Some(bytes))
    }

    /// `connection` is that of the transaction that removes the task.
    pub(crate) fn remove(&self, connection: &Connection, task: TaskId) -> Result<(), Fault> {
        match &self.place {
            Place::Folder(folder) => Ok(remove_folder(&folder_of(&folder.join(FOLDER), task))?),
            Place::Server(_) => Ok(connection.execute("DELETE FROM output WHERE task = ?1", params![task.0])?),
        }
    }
}

/// Replaces the rows of a server by the files in the folder.
pub(crate) fn upload(folder: &Path, to: &Connection) -> Result<(), Fault> {
    to.execute("DELETE FROM output", &[])?;
    for thousand in entries(folder)? {
        for of_task in entries(&thousand)? {
            let Ok(task) = last_part(&of_task).parse().map(TaskId) else { continue };
            for path in entries(&of_task)? {
                let (file, name, mut length) = (fs_err::File::open(&path)?, last_part(&path), 0);
                let mut part = Vec::new();
                while (&file).take(ROW_BYTES).read_to_end(&mut part)? > 0 {
                    insert(to, task, &name, length, &part)?;
                    length += part.len() as u64;
                    part.clear();
                }
            }
        }
    }
    Ok(())
}

/// Replaces the files in the folder by the rows of a server.
pub(crate) fn download(from: &Connection, folder: &Path) -> Result<(), Fault> {
    remove_folder(folder)?;
    from.scan("SELECT task, stream, content FROM output ORDER BY task, stream, end_byte", |row| -> Result<(), Fault> {
        let name = last_part(Path::new(row.text(1)?));
        let mut file = open_to_append(folder, TaskId(natural(row.get(0)?)), &name)?;
        Ok(file.write_all(&row.get::<Vec<u8>>(2)?)?)
    })
}

/// What a chunk adds to a stream of this length. A repeated chunk adds only what is new in it. A chunk after a gap was cut off
/// by the limit.
fn new_part(chunk: &OutputChunk, length: u64) -> &[u8] {
    let known = length.checked_sub(chunk.offset).and_then(|known| usize::try_from(known).ok());
    let new = known.and_then(|known| chunk.data.0.get(known..)).unwrap_or_default();
    let room = usize::try_from(STREAM_BYTES_MAX.saturating_sub(length)).unwrap_or(usize::MAX);
    &new[..new.len().min(room)]
}

fn name(run: RunId, stream: Stream) -> String {
    let stream = match stream {
        Stream::Stdout => "stdout",
        Stream::Stderr => "stderr",
    };
    format!("{}.{}.{stream}", run.item, run.attempt)
}

fn stored_length(connection: &Connection, task: TaskId, name: &str) -> Result<Option<u64>, Fault> {
    let row =
        connection.one("SELECT max(end_byte) FROM output WHERE task = ?1 AND stream = ?2", params![task.0, name])?;
    Ok(row.get::<Option<i64>>(0)?.map(natural))
}

fn append_row(connection: &Connection, chunk: &OutputChunk) -> Result<(), Fault> {
    let (task, name) = (chunk.run.task, name(chunk.run, chunk.stream));
    let length = stored_length(connection, task, &name)?.unwrap_or(0);
    let new = new_part(chunk, length);
    if new.is_empty() { Ok(()) } else { insert(connection, task, &name, length, new) }
}

fn insert(connection: &Connection, task: TaskId, name: &str, first: u64, content: &[u8]) -> Result<(), Fault> {
    let sql = "INSERT INTO output (task, stream, first_byte, end_byte, content) VALUES (?1, ?2, ?3, ?4, ?5)";
    Ok(connection.execute(sql, params![task.0, name, first, first + content.len() as u64, content])?)
}

fn read_rows(
    connection: &Connection,
    task: TaskId,
    name: &str,
    offset: u64,
    limit: u64,
) -> Result<Option<Vec<u8>>, Fault> {
    let Some(length) = stored_length(connection, task, name)? else { return Ok(None) };
    let sql =
        "SELECT first_byte, content FROM output WHERE task = ?1 AND stream = ?2 AND end_byte > ?3 AND first_byte < ?4
               ORDER BY end_byte LIMIT 64";
    let (mut bytes, mut next, end) = (Vec::new(), offset, length.min(offset.saturating_add(limit)));
    while next < end {
        let rows = connection.query(sql, params![task.0, name, next, end])?;
        // The task was removed meanwhile.
        if rows.is_empty() {
            break;
        }
        for row in rows {
            let (first, content) = (natural(row.get(0)?), row.get::<Vec<u8>>(1)?);
            let within = |position: u64| {
                usize::try_from(position.saturating_sub(first)).unwrap_or(usize::MAX).min(content.len())
            };
            bytes.extend_from_slice(&content[within(next)..within(end)]);
            next = end.min(first + content.len() as u64);
        }
    }
    Ok(Some(bytes))
}

/// Groups thousands of tasks in each folder, so that none grows without limit.
fn folder_of(all: &Path, task: TaskId) -> PathBuf {
    all.join((task.0 / 1000).to_string()).join(task.to_string())
}

fn open_to_append(all: &Path, task: TaskId, name: &str) -> io::Result<fs_err::File> {
    let folder = folder_of(all, task);
    muster_stdx::create_private_dir(&folder)?;
    fs_err::OpenOptions::new().create(true).append(true).open(folder.join(name))
}

fn remove_folder(folder: &Path) -> io::Result<()> {
    match fs_err::remove_dir_all(folder) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => Ok(()),
    }
}

fn entries(folder: &Path) -> io::Result<Vec<PathBuf>> {
    match fs_err::read_dir(folder) {
        Err(error) if matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::NotADirectory) => Ok(Vec::new()),
        entries => entries?.map(|entry| entry.map(|entry| entry.path())).collect(),
    }
}

fn last_part(path: &Path) -> String {
    path.file_name().unwrap_or_default().to_string_lossy().into_owned()
}
