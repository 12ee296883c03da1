//! Tests power failures during writes: whichever writes since the last flush reached the disk, in whatever
//! order and however torn at sector boundaries, everything reported as written must be there.
//!
//! A process of this test writes under `strace`; its writes and flushes are replayed into images of the disk as a power
//! failure could leave it.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use muster_store::{NodeRecord, Store as _, StoreError};
use muster_testkit::{count, figure, skipped};
use muster_types::ClientToken;

use super::{LONG_MS, TempStore, demo, here, intent, lease, node};
use crate::SqlStore;

const CHILD: &str = "MUSTER_STORE_TEST_POWER";
/// The path of this test in its binary.
const TEST: &str = "tests::power::a_power_failure_keeps_acknowledged_writes";
/// The unit that a disk writes atomically.
const SECTOR: usize = 512;
/// How many nodes the child writes, each after an intent.
const WRITES: u32 = 12;
const DISKS_WITHOUT_FLUSHES: u64 = 20;

/// An operation of the child on a file, in order.
#[derive(Debug, Clone)]
enum Event {
    Write {
        file: String,
        offset: usize,
        bytes: Vec<u8>,
    },
    Truncate {
        file: String,
        length: usize,
    },
    Flush {
        file: String,
    },
    FlushFolder,
    Remove {
        file: String,
    },
    /// It reported that this node's write, and all before it, are on disk.
    Confirmed(u32),
}

/// Writes nodes one after the other, and reports each when its write has returned.
async fn write_nodes(path: &Path) {
    let store = SqlStore::open(path).unwrap();
    let under = lease(&store).await.generation;
    tell(0);
    for index in 1..=WRITES {
        let id = format!("{index}-1");
        store.begin(&intent(&id, index), under).await.unwrap();
        let record = NodeRecord { reason: "x".repeat(700 * index as usize % 5000), ..node(index) };
        store.finish(&demo(), &ClientToken::new(id), Some(&record), under).await.unwrap();
        tell(index);
    }
}

/// A write that only `strace` sees.
fn tell(index: u32) {
    fs_err::write("/dev/null", format!("told {index}")).unwrap();
}

fn trace(place: &TempStore) -> Vec<Event> {
    let log = place.folder.path().join("trace");
    let traced = Command::new("strace")
        .args([
            "-f",
            "-y",
            "-xx",
            "-s",
            "200000",
            "-e",
            "trace=pwrite64,write,ftruncate,fsync,fdatasync,unlink,unlinkat",
        ])
        .arg("-o")
        .arg(&log)
        .arg(std::env::current_exe().unwrap())
        .args([TEST, "--exact", "--nocapture"])
        .env(CHILD, place.path())
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .status();
    assert!(traced.unwrap().success(), "the child writes its nodes");
    let text = fs_err::read_to_string(log).unwrap();
    text.lines().filter_map(|line| parse(line, &place.path())).collect()
}

/// Parses `123 pwrite64(5</path>, "\x00"..., 32, 0) = 32`. Threads take turns in the file, so calls are not interleaved.
fn parse(line: &str, database: &Path) -> Option<Event> {
    let (_, call) = line.split_once(' ')?;
    let (name, rest) = call.trim_start().split_once('(')?;
    let ours = |path: &str| {
        let path = PathBuf::from(String::from_utf8(unescape(path)).unwrap_or_default());
        let file = path.file_name()?.to_str()?.to_owned();
        // The shared memory file is created again after a crash.
        (path.parent() == database.parent() && !file.ends_with("-shm")).then_some(file)
    };
    let path = rest.split_once('<').and_then(|(_, rest)| rest.split_once('>')).map(|(path, _)| path);
    match name {
        "write" => {
            let (_, data) = rest.split_once('"')?;
            let text = String::from_utf8(unescape(data.split_once('"')?.0)).ok()?;
            Some(Event::Confirmed(text.strip_prefix("told ")?.parse().ok()?))
        }
        "pwrite64" => {
            let file = ours(path?)?;
            let (_, data) = rest.split_once(", \"")?;
            let (data, numbers) = data.split_once('"')?;
            let offset = numbers.split(", ").nth(2)?.split(')').next()?.parse().ok()?;
            Some(Event::Write { file, offset, bytes: unescape(data) })
        }
        "ftruncate" => {
            let length = rest.split(", ").nth(1)?.split(')').next()?.parse().ok()?;
            Some(Event::Truncate { file: ours(path?)?, length })
        }
        "fsync" | "fdatasync" if PathBuf::from(String::from_utf8(unescape(path?)).ok()?) == database.parent()? => {
            Some(Event::FlushFolder)
        }
        "fsync" | "fdatasync" => Some(Event::Flush { file: ours(path?)? }),
        "unlink" | "unlinkat" => {
            let (_, data) = rest.split_once('"')?;
            Some(Event::Remove { file: ours(data.split_once('"')?.0)? })
        }
        _ => None,
    }
}

/// Parses `\x41\x42`.
fn unescape(text: &str) -> Vec<u8> {
    text.split("\\x").skip(1).map(|byte| u8::from_str_radix(byte.get(..2).unwrap_or("00"), 16).unwrap_or(0)).collect()
}

/// A random generator: the same seed gives the same disk.
struct Dice(u64);

impl Dice {
    fn roll(&mut self, sides: usize) -> usize {
        // xorshift64.
        self.0 ^= self.0 << 13;
        self.0 ^= self.0 >> 7;
        self.0 ^= self.0 << 17;
        usize::try_from(self.0 % sides as u64).unwrap()
    }
}

type Files = BTreeMap<String, Vec<u8>>;

fn apply(files: &mut Files, event: &Event) {
    match event {
        Event::Write { file, offset, bytes } => {
            let content = files.entry(file.clone()).or_default();
            let end = offset + bytes.len();
            content.resize(content.len().max(end), 0);
            content[*offset..end].copy_from_slice(bytes);
        }
        Event::Truncate { file, length } => files.entry(file.clone()).or_default().resize(*length, 0),
        Event::Remove { file } => drop(files.remove(file)),
        Event::Flush { .. } | Event::FlushFolder | Event::Confirmed(_) => {}
    }
}

/// Which parts of a write reached the disk: all, nothing, or some of its sectors.
fn tear(event: &Event, dice: &mut Dice) -> Vec<Event> {
    let Event::Write { file, offset, bytes } = event else { return vec![event.clone()] };
    match dice.roll(3) {
        0 => Vec::new(),
        1 => vec![event.clone()],
        _ => {
            let mut parts = Vec::new();
            let mut at = 0;
            while at < bytes.len() {
                let end = bytes.len().min(at + SECTOR - (offset + at) % SECTOR);
                if dice.roll(2) == 0 {
                    let bytes = bytes[at..end].to_vec();
                    parts.push(Event::Write { file: file.clone(), offset: offset + at, bytes });
                }
                at = end;
            }
            parts
        }
    }
}

/// The disk after the first `until` events: flushed data is there, the rest was written in any order, torn, or not at all.
/// Also returns the last node that was reported.
fn disk_after(events: &[Event], until: usize, dice: &mut Dice) -> (Files, Option<u32>) {
    let mut files = Files::new();
    let mut pending: Vec<&Event> = Vec::new();
    let mut reported = None;
    for event in &events[..until] {
        match event {
            Event::Confirmed(index) => reported = Some(*index),
            Event::Flush { .. } | Event::FlushFolder => {
                let of = |pending: &&Event| match (pending, event) {
                    (Event::Write { file, .. } | Event::Truncate { file, .. }, Event::Flush { file: flushed }) => {
                        file == flushed
                    }
                    (Event::Remove { .. }, Event::FlushFolder) => true,
                    _ => false,
                };
                for event in pending.iter().filter(|event| of(event)) {
                    apply(&mut files, event);
                }
                pending.retain(|event| !of(event));
            }
            other => pending.push(other),
        }
    }
    // Later writes may reach the disk before earlier ones, or without them.
    while !pending.is_empty() {
        let event = pending.remove(dice.roll(pending.len()));
        for part in tear(event, dice) {
            apply(&mut files, &part);
        }
    }
    (files, reported)
}

/// Fails if anything that was reported as written is missing or damaged.
async fn look(files: &Files, reported: Option<u32>) -> Result<(), String> {
    let place = TempStore::new();
    let folder = place.path().parent().unwrap().to_owned();
    fs_err::create_dir_all(&folder).unwrap();
    for (name, content) in files {
        fs_err::write(folder.join(name), content).unwrap();
    }
    let Some(reported) = reported else { return Ok(()) };
    let unreadable = |error: StoreError| muster_stdx::chain(&error);
    let store = SqlStore::open(&place.path()).map_err(unreadable)?;
    let nodes = store.nodes(&demo()).await.map_err(unreadable)?;
    let there: Vec<u32> = nodes.iter().filter_map(|node| node.name.index()).collect();
    if let Some(missing) = (1..=reported).find(|index| !there.contains(index)) {
        return Err(format!("node {missing} was told to be there, and there are {there:?}"));
    }
    // Beyond the reported writes, the next node may exist completely, or its intent.
    let is_whole = |node: &NodeRecord| node.reason.len() == 700 * node.name.index().unwrap() as usize % 5000;
    if nodes.len() > reported as usize + 1 || !nodes.iter().all(is_whole) {
        return Err(format!("there are {there:?}, and some are not whole"));
    }
    let open = store.open_intents(&demo()).await.map_err(unreadable)?;
    if open.len() > 1 || !open.is_empty() && nodes.len() != reported as usize {
        return Err(format!("these intents are open: {open:?}"));
    }
    let mine = store.acquire(&demo(), &here(), LONG_MS).await.map_err(unreadable)?;
    store.put_node(&node(99), mine.generation).await.map_err(unreadable).map(drop)
}

#[tokio::test]
async fn a_power_failure_keeps_acknowledged_writes() {
    if let Some(path) = std::env::var_os(CHILD) {
        return write_nodes(Path::new(&path)).await;
    }
    if Command::new("strace").arg("-V").stdout(Stdio::null()).status().is_err() {
        skipped("strace is not installed; `cargo xtask setup` installs it");
    }
    let events = trace(&TempStore::new());
    let last =
        events.iter().rev().find_map(|event| if let Event::Confirmed(index) = event { Some(*index) } else { None });
    assert_eq!(last, Some(WRITES), "the trace is whole: {} events", events.len());
    assert!(events.iter().filter(|event| matches!(event, Event::Flush { .. })).count() >= WRITES as usize);
    let disks: u64 = count(200, 20_000);
    for seed in 1..=disks {
        let mut dice = Dice(seed.wrapping_mul(0x9e37_79b9_7f4a_7c15));
        let until = dice.roll(events.len() + 1);
        let (files, reported) = disk_after(&events, until, &mut dice);
        let found = look(&files, reported).await;
        assert_eq!(found, Ok(()), "disk {seed}, after {until} of {} events", events.len());
    }
    figure("power-cuts", disks);
    assert_flushes_matter(&events).await;
}

/// The same writes without their flushes lose data: this shows that the simulated failures are severe enough.
async fn assert_flushes_matter(events: &[Event]) {
    let is_flush = |event: &Event| matches!(event, Event::Flush { .. } | Event::FlushFolder);
    let unflushed: Vec<Event> = events.iter().filter(|event| !is_flush(event)).cloned().collect();
    let mut losses = 0;
    for seed in 1..=DISKS_WITHOUT_FLUSHES {
        let (files, reported) =
            disk_after(&unflushed, unflushed.len(), &mut Dice(seed.wrapping_mul(0x9e37_79b9_7f4a_7c15)));
        losses += u64::from(look(&files, reported).await.is_err());
    }
    assert!(losses * 10 >= DISKS_WITHOUT_FLUSHES * 9, "only {losses} of {DISKS_WITHOUT_FLUSHES} disks lost something");
}
