//! Builds a tar or zip file from an input, and gives it to the agent's script that unpacks downloads.
//!
//! Random bytes would fail at the first checksum. So the input chooses entries, and only then a byte to damage.

use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use tar::EntryType;

const SCRIPT: &str = include_str!("../../../services/agent/src/apply/steps/kinds/software/unpack.sh");
const BYTES_MAX: usize = 100;
const ENTRIES_MAX: usize = 6;
/// A fault of the script must not damage the machine of the test.
const NOBODY: u32 = 65534;
/// The parts of names and of the targets of links. Each path has up to three of them.
const PARTS: [&str; 8] = ["a", "b", "a", "..", ".", "outside", "-c \n*", "..\\d"];
/// It is so deep that no path leaves the temporary folder.
const FOLDER: &str = "1/2/3/files";

struct Entry {
    kind: EntryType,
    name: String,
    target: String,
    mode: u32,
    content: Vec<u8>,
}

/// Whether the script succeeds or not, it changes nothing outside its folder. If it succeeds, the files are within the limits.
pub(crate) fn check(input: &[u8]) {
    let [options, position, damage, entries @ ..] = input else { return };
    let root = tempfile::tempdir().unwrap();
    let (folder, download) = (root.path().join(FOLDER), root.path().join("download"));
    let outside = folder.with_file_name("outside");
    fs_err::create_dir_all(&folder).unwrap();
    fs_err::create_dir(&outside).unwrap();
    fs_err::write(outside.join("a"), "theirs").unwrap();

    let entries: Vec<Entry> = entries.chunks_exact(6).take(ENTRIES_MAX).map(|bytes| entry(bytes, &outside)).collect();
    let mut archive = if options & 1 == 0 { tar_of(&entries) } else { zip_of(&entries) };
    if options & 6 == 0 {
        let at = usize::from(*position) * archive.len() / 256;
        archive[at] ^= damage;
    }
    fs_err::write(&download, archive).unwrap();

    let mut unpack = Command::new("sh");
    let strip = (options >> 3) % 3;
    unpack.args(["-c", SCRIPT, "unpack", "archive", &strip.to_string(), &BYTES_MAX.to_string(), ""]);
    unpack.arg(download).arg(&folder).current_dir(root.path());
    if root.path().metadata().unwrap().uid() == 0 {
        for path in below(root.path()) {
            std::os::unix::fs::chown(path, Some(NOBODY), Some(NOBODY)).unwrap();
        }
        unpack.uid(NOBODY).gid(NOBODY);
    }
    let before = others(root.path(), &folder);
    let output = unpack.output().unwrap();

    assert_eq!(others(root.path(), &folder), before, "{output:?}");
    if output.status.success() {
        for found in below(&folder).iter().map(|path| path.symlink_metadata().unwrap()) {
            assert!(found.is_symlink() || found.mode() & 0o6022 == 0, "{found:?}");
            assert!(!found.is_file() || found.len() <= BYTES_MAX as u64, "{found:?}");
        }
    } else {
        assert!(!output.stderr.is_empty(), "it fails without a message: {output:?}");
    }
}

fn entry(bytes: &[u8], outside: &Path) -> Entry {
    let path = |first: u8, second: u8| {
        let parts = [first, first >> 3, second].map(|index| PARTS[usize::from(index) % PARTS.len()]);
        let path = parts[..=usize::from(second >> 3) % 3].join("/");
        if first >= 240 { format!("{}/a", outside.display()) } else { path }
    };
    let kinds = [EntryType::Regular, EntryType::Directory, EntryType::Symlink, EntryType::Link];
    let kind = kinds[usize::from(bytes[0]) % kinds.len()];
    Entry {
        kind,
        name: path(bytes[1], bytes[2]),
        target: path(bytes[3], bytes[4]),
        mode: [0o755, 0o700, 0o6777, 0o1777][usize::from(bytes[0] >> 2) % 4],
        content: vec![b'x'; if kind.is_file() { usize::from(bytes[5] / 2) } else { 0 }],
    }
}

fn tar_of(entries: &[Entry]) -> Vec<u8> {
    let mut archive = tar::Builder::new(Vec::new());
    for Entry { kind, name, target, mode, content } in entries {
        let mut header = tar::Header::new_gnu();
        // The library's own methods refuse names that leave the archive.
        header.as_old_mut().name[..name.len()].copy_from_slice(name.as_bytes());
        header.set_link_name_literal(target).unwrap();
        header.set_entry_type(*kind);
        header.set_mode(*mode);
        header.set_size(content.len() as u64);
        header.set_cksum();
        archive.append(&header, content.as_slice()).unwrap();
    }
    archive.into_inner().unwrap()
}

/// Without compression, as in section 4.3 of the format's specification, APPNOTE.TXT.
fn zip_of(entries: &[Entry]) -> Vec<u8> {
    let short = |number: usize| u16::try_from(number).unwrap().to_le_bytes();
    let long = |number: usize| u32::try_from(number).unwrap().to_le_bytes();
    let (mut files, mut directory) = (Vec::new(), Vec::new());
    for Entry { kind, name, target, mode, content } in entries {
        let (file_type, name, content) = match kind {
            EntryType::Regular => (0o100_000, name.clone(), content.as_slice()),
            EntryType::Directory => (0o040_000, format!("{name}/"), &[][..]),
            _ => (0o120_000, name.clone(), target.as_bytes()),
        };
        let (checksum, size) = (crc32fast::hash(content).to_le_bytes(), long(content.len()));
        // The version, no flags, no compression and no date come first; no extra field follows.
        let header = [&short(10)[..], &[0; 8], &checksum, &size, &size, &short(name.len()), &[0; 2]].concat();
        let attributes = ((file_type | mode) << 16).to_le_bytes();
        let made_on_unix = b"PK\x01\x02\x1e\x03";
        directory
            .extend([made_on_unix, &header[..], &[0; 6], &attributes, &long(files.len()), name.as_bytes()].concat());
        files.extend([b"PK\x03\x04", &header[..], name.as_bytes(), content].concat());
    }
    let count = short(entries.len());
    let end =
        [&b"PK\x05\x06"[..], &[0; 4], &count, &count, &long(directory.len()), &long(files.len()), &[0; 2]].concat();
    [files, directory, end].concat()
}

/// The path and all below it. Follows no link.
fn below(path: &Path) -> Vec<PathBuf> {
    let mut paths = vec![path.to_owned()];
    if !path.is_symlink() && path.is_dir() {
        paths.extend(fs_err::read_dir(path).unwrap().flat_map(|found| below(&found.unwrap().path())));
    }
    paths
}

/// The modes, links and contents of all that the script has to leave alone. The agent deletes the folder for zip files.
fn others(root: &Path, folder: &Path) -> Vec<String> {
    let mut paths = below(root);
    paths.retain(|path| !path.starts_with(folder) && !path.starts_with(folder.with_extension("zip")));
    paths.sort();
    let describe = |path: &PathBuf| {
        let found = path.symlink_metadata().unwrap();
        let file = found.is_file().then(|| (found.nlink(), crc32fast::hash(&fs_err::read(path).unwrap())));
        format!("{} {:o} {file:?}", path.display(), found.permissions().mode())
    };
    paths.iter().map(describe).collect()
}
