//! Stores the output of steps in files of limited size: the beginning and the end of each step's output.
//!
//! A step's folder contains numbered segments. The first `HEAD_SEGMENTS` and the last `TAIL_SEGMENTS` are kept.
//! The format of a line is `MICROSECONDS o|e TEXT`.

use std::io::{self, BufRead as _, BufReader, Seek as _, SeekFrom, Write as _};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use muster_api::LogStream;
use muster_types::Timestamp;
use sha2::{Digest as _, Sha256};

const SEGMENT_BYTES: u64 = 128 << 10;
const HEAD_SEGMENTS: u32 = 4;
const TAIL_SEGMENTS: u32 = 4;
/// Longer lines are split.
const LINE_BYTES_MAX: usize = 8 << 10;
/// Buffer size of a reader: slow clients must not make the agent use more memory.
const READ_BYTES: usize = 4 << 10;
/// How much of the end of a log is read to find its last lines.
const TAIL_READ_BYTES: u64 = 32 << 10;
/// Number of characters of the last line that are kept.
const LAST_LINE_MAX: usize = 200;
/// Shown in place of segments that were removed.
pub(super) const LEFT_OUT: &str = "… the middle of this output was discarded …";

/// A position up to which a log has been written or read.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Position {
    pub(super) segment: u32,
    pub(super) offset: u64,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Line {
    pub(super) at: Timestamp,
    pub(super) stream: LogStream,
    pub(super) text: String,
}

/// The folder of all logs.
#[derive(Debug, Clone)]
pub(crate) struct Logs(PathBuf);

impl Logs {
    pub(crate) fn new(folder: PathBuf) -> Self {
        Self(folder)
    }

    /// Ids contain slashes and can be long, so folders are named after their hash.
    pub(crate) fn folder(&self, step: &str) -> PathBuf {
        let hash = Sha256::digest(step.as_bytes());
        self.0.join(hex::encode(&hash[..12]))
    }

    /// The end of the output that an earlier process of the agent has written.
    pub(super) fn end(&self, step: &str) -> io::Result<Position> {
        end_of(&self.folder(step))
    }

    pub(super) fn reader(&self, step: &str) -> Reader {
        Reader { folder: self.folder(step), at: Position::default(), file: None, lost: false }
    }

    /// Starts a new log for a step.
    pub(super) fn writer(&self, step: &str) -> io::Result<Writer> {
        let folder = self.folder(step);
        match fs_err::remove_dir_all(&folder) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
            _ => {}
        }
        let at = Position::default();
        Ok(Writer { folder, at, file: None, pending: Default::default(), last: String::new(), only: None })
    }

    /// Continues an existing log in a new segment, until a new log is started for this step.
    pub(super) fn writer_after(&self, step: &str) -> io::Result<Writer> {
        let folder = self.folder(step);
        fs_err::create_dir_all(&folder)?;
        let only = Some(fs_err::File::open(&folder)?);
        let end = end_of(&folder)?;
        let at = if end == Position::default() { end } else { Position { segment: end.segment + 1, offset: 0 } };
        Ok(Writer { folder, at, file: None, pending: Default::default(), last: String::new(), only })
    }

    /// Removes the logs of all other steps.
    pub(super) fn keep_only<'a>(&self, steps: impl Iterator<Item = &'a str>) -> io::Result<()> {
        let kept: std::collections::BTreeSet<PathBuf> = steps.map(|step| self.folder(step)).collect();
        let entries = match fs_err::read_dir(&self.0) {
            Ok(entries) => entries,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
            Err(error) => return Err(error),
        };
        for entry in entries {
            let path = entry?.path();
            if !kept.contains(&path) {
                fs_err::remove_dir_all(&path)?;
            }
        }
        Ok(())
    }

    /// The last lines of a step's output.
    pub(super) fn tail(&self, step: &str, lines: usize) -> io::Result<Vec<String>> {
        let mut reader = self.reader(step);
        reader.at = end_of(&reader.folder)?;
        let mut room = TAIL_READ_BYTES;
        while reader.at.offset < room
            && reader.at.segment > 0
            && segment(&reader.folder, reader.at.segment - 1).exists()
        {
            room -= reader.at.offset;
            reader.at.segment -= 1;
            reader.at.offset = fs_err::metadata(segment(&reader.folder, reader.at.segment))?.len();
        }
        reader.at.offset = reader.at.offset.saturating_sub(room);
        let mut last = std::collections::VecDeque::new();
        let whole = reader.at.offset == 0;
        if !whole {
            reader.skip_line()?;
        }
        while let Some(line) = reader.next(None)? {
            if last.len() == lines {
                last.pop_front();
            }
            last.push_back(line.text);
        }
        Ok(last.into())
    }
}

fn segment(folder: &Path, number: u32) -> PathBuf {
    folder.join(number.to_string())
}

/// The end of the last segment.
fn end_of(folder: &Path) -> io::Result<Position> {
    let entries = match fs_err::read_dir(folder) {
        Ok(entries) => entries,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Position::default()),
        Err(error) => return Err(error),
    };
    let mut end = Position::default();
    for entry in entries {
        let entry = entry?;
        let number = entry.file_name().to_str().and_then(|name| name.parse().ok());
        if let Some(number) = number.filter(|number| *number >= end.segment) {
            end = Position { segment: number, offset: entry.metadata()?.len() };
        }
    }
    Ok(end)
}

/// Writes the output of one step. Creates no files before there is output.
#[derive(Debug)]
pub(super) struct Writer {
    folder: PathBuf,
    at: Position,
    file: Option<fs_err::File>,
    /// Incomplete last lines of stdout and stderr.
    pending: [Vec<u8>; 2],
    /// The start of the last line that was not empty.
    last: String,
    /// If set, only this folder is written to, and not a later one with the same name. It is kept open for the comparison.
    only: Option<fs_err::File>,
}

impl Writer {
    pub(super) fn position(&self) -> Position {
        self.at
    }

    pub(super) fn last_line(&self) -> &str {
        &self.last
    }

    /// Adds output, which may be split anywhere.
    pub(super) fn output(&mut self, stream: LogStream, data: &[u8]) -> io::Result<()> {
        let mut out = Vec::with_capacity(data.len() + 64);
        let index = index_of(stream);
        let mut pending = std::mem::take(&mut self.pending[index]);
        for piece in data.split_inclusive(|byte| *byte == b'\n') {
            let mut piece = piece;
            while pending.len() + piece.len() > LINE_BYTES_MAX {
                let (head, rest) = piece.split_at((LINE_BYTES_MAX - pending.len()).min(piece.len()));
                pending.extend_from_slice(head);
                write_line(&mut out, stream, &pending);
                pending.clear();
                piece = rest;
            }
            pending.extend_from_slice(piece);
            if pending.last() == Some(&b'\n') {
                write_line(&mut out, stream, &pending);
                pending.clear();
            }
        }
        self.pending[index] = pending;
        self.append(&out)?;
        // Prompts do not end with a line break.
        let begun = shown(&String::from_utf8_lossy(&self.pending[index]));
        if !begun.is_empty() {
            self.last = begun;
        }
        Ok(())
    }

    /// Adds a line written by the agent itself.
    pub(super) fn line(&mut self, text: &str) -> io::Result<()> {
        self.output(LogStream::Stdout, format!("{text}\n").as_bytes())
    }

    /// Completes lines that do not end with a line break.
    pub(super) fn flush(&mut self) -> io::Result<()> {
        for stream in [LogStream::Stdout, LogStream::Stderr] {
            let pending = std::mem::take(&mut self.pending[index_of(stream)]);
            if !pending.is_empty() {
                let mut out = Vec::new();
                write_line(&mut out, stream, &pending);
                self.append(&out)?;
            }
        }
        Ok(())
    }

    fn append(&mut self, lines: &[u8]) -> io::Result<()> {
        if lines.is_empty() {
            return Ok(());
        }
        let texts = lines.rsplit(|byte| *byte == b'\n').filter_map(|line| Some(parse(line)?.text));
        if let Some(text) = texts.map(|text| shown(&text)).find(|text| !text.is_empty()) {
            self.last = text;
        }
        if self.file.is_none() || self.at.offset >= SEGMENT_BYTES {
            self.next_segment()?;
        }
        let file = self.file.as_mut().expect("opened above");
        file.write_all(lines)?;
        self.at.offset += lines.len() as u64;
        Ok(())
    }

    fn next_segment(&mut self) -> io::Result<()> {
        if let Some(only) = &self.only {
            let (wanted, found) = (only.metadata()?, fs_err::metadata(&self.folder)?);
            if (wanted.dev(), wanted.ino()) != (found.dev(), found.ino()) {
                return Err(io::Error::new(io::ErrorKind::NotFound, "a new log has been started"));
            }
        }
        if self.file.is_some() {
            self.at = Position { segment: self.at.segment + 1, offset: 0 };
        } else {
            fs_err::create_dir_all(&self.folder)?;
        }
        let old = self.at.segment.checked_sub(TAIL_SEGMENTS).filter(|old| *old >= HEAD_SEGMENTS);
        if let Some(old) = old {
            match fs_err::remove_file(segment(&self.folder, old)) {
                Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
                _ => {}
            }
        }
        self.file = Some(fs_err::File::create(segment(&self.folder, self.at.segment))?);
        Ok(())
    }
}

/// Makes a line suitable for messages. Of progress bars, which overwrite their own text, only the last state is kept.
fn shown(line: &str) -> String {
    let last = line.rsplit('\r').find(|part| !part.trim().is_empty()).unwrap_or_default();
    last.trim().chars().map(|letter| if letter.is_control() { ' ' } else { letter }).take(LAST_LINE_MAX).collect()
}

fn index_of(stream: LogStream) -> usize {
    match stream {
        LogStream::Stdout => 0,
        LogStream::Stderr => 1,
    }
}

fn write_line(out: &mut Vec<u8>, stream: LogStream, line: &[u8]) {
    let mark = match stream {
        LogStream::Stdout => 'o',
        LogStream::Stderr => 'e',
    };
    let text = String::from_utf8_lossy(line);
    let text = text.trim_end_matches(['\n', '\r']);
    out.extend_from_slice(format!("{} {mark} {text}\n", Timestamp::now().as_microsecond()).as_bytes());
}

/// Reads the output of one step from the beginning, and follows it while it grows.
#[derive(Debug)]
pub(super) struct Reader {
    folder: PathBuf,
    at: Position,
    /// The current segment, once it is open.
    file: Option<BufReader<fs_err::File>>,
    lost: bool,
}

impl Reader {
    /// The next line before `end`, or before the current end of the log.
    pub(super) fn next(&mut self, end: Option<Position>) -> io::Result<Option<Line>> {
        loop {
            if end.is_some_and(|end| self.at >= end) {
                return Ok(None);
            }
            if std::mem::take(&mut self.lost) {
                let line = Line { at: Timestamp::now(), stream: LogStream::Stdout, text: LEFT_OUT.to_owned() };
                return Ok(Some(line));
            }
            if let Some(bytes) = self.read_line()? {
                if let Some(line) = parse(&bytes) {
                    return Ok(Some(line));
                }
                continue;
            }
            if !self.next_segment()? {
                return Ok(None);
            }
        }
    }

    fn skip_line(&mut self) -> io::Result<()> {
        self.read_line().map(drop)
    }

    /// One complete line of this segment; `None` at its end, or if the segment does not exist.
    fn read_line(&mut self) -> io::Result<Option<Vec<u8>>> {
        let file = match &mut self.file {
            Some(file) => file,
            None => match self.open()? {
                Some(file) => self.file.insert(file),
                None => return Ok(None),
            },
        };
        let mut line = Vec::new();
        let count = file.read_until(b'\n', &mut line)?;
        if line.pop() != Some(b'\n') {
            // An incomplete line has to be read again later.
            self.file = None;
            return Ok(None);
        }
        self.at.offset += count as u64;
        Ok(Some(line))
    }

    fn open(&self) -> io::Result<Option<BufReader<fs_err::File>>> {
        let mut file = match fs_err::File::open(segment(&self.folder, self.at.segment)) {
            Ok(file) => file,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(error),
        };
        file.seek(SeekFrom::Start(self.at.offset))?;
        Ok(Some(BufReader::with_capacity(READ_BYTES, file)))
    }

    /// Switches to the next existing segment; returns false if this is the last one.
    fn next_segment(&mut self) -> io::Result<bool> {
        let next = self.at.segment + 1;
        if segment(&self.folder, next).exists() {
            self.at = Position { segment: next, offset: 0 };
            self.file = None;
            return Ok(true);
        }
        let end = end_of(&self.folder)?;
        if end.segment <= self.at.segment {
            return Ok(false);
        }
        let first = end.segment.saturating_sub(TAIL_SEGMENTS - 1).max(next);
        self.at = Position { segment: first, offset: 0 };
        self.file = None;
        self.lost = true;
        Ok(true)
    }
}

fn parse(line: &[u8]) -> Option<Line> {
    let text = std::str::from_utf8(line).ok()?;
    let mut parts = text.splitn(3, ' ');
    let at = Timestamp::from_microsecond(parts.next()?.parse().ok()?).ok()?;
    let stream = match parts.next()? {
        "o" => LogStream::Stdout,
        "e" => LogStream::Stderr,
        _ => return None,
    };
    Some(Line { at, stream, text: parts.next()?.to_owned() })
}
