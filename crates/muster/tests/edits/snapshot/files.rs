//! Reads the files of a machine that differ from those with which it began.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::process::Command;
use std::sync::LazyLock;

use muster_testkit::Running;
use regex::Regex;
use sha2::{Digest as _, Sha256};

use super::accounts::Names;
use super::{Facts, Fields, Machine, STAMP};

/// The name of the file that tests put into folders with data. It is checked separately.
pub(crate) const DATA_FILE: &str = "only-copy";
/// The start of a line that a test has written by hand. It is not the cluster's, so it stays and is not compared.
const FOREIGN_LINE: &str = "#by-hand";
/// Folders that may have mounts, whose files the upper layer does not show.
const WITH_MOUNTS: [&str; 3] = ["/srv", "/data", "/nfs"];

static IGNORED: LazyLock<Regex> = LazyLock::new(|| {
    let patterns: BTreeMap<String, Vec<String>> = crate::read_toml("ignored-paths.toml");
    crate::anchored(&patterns.into_values().flatten().collect::<Vec<_>>().join("|"))
});

pub(super) fn read(machine: &Machine, names: &Names, facts: &mut Facts) -> io::Result<()> {
    let mut paths = BTreeSet::new();
    list(&machine.upper, "", &mut paths)?;
    for folder in WITH_MOUNTS.into_iter().filter(|folder| machine.path(folder).exists()) {
        list(&machine.path("/"), folder, &mut paths)?;
    }

    for path in paths {
        let mut originals = machine.lower.iter().map(|layer| layer.join(&path[1..]));
        let original = originals.find_map(|original| describe(&original, names).transpose()).transpose()?;
        let current = describe(&machine.path(&path), names)?;
        if current == original {
            continue;
        }
        match current {
            None => facts.add(format!("deleted {path}"), []),
            Some(fields) if !fields.contains_key("content") => facts.add(format!("folder {path}"), fields),
            Some(mut fields) => {
                let modified = fs_err::symlink_metadata(machine.path(&path))?.modified()?;
                fields.insert(STAMP, format!("{modified:?}"));
                facts.add(format!("file {path}"), fields);
            }
        }
    }
    read_host_names(machine, facts)
}

fn list(root: &Path, folder: &str, paths: &mut BTreeSet<String>) -> io::Result<()> {
    for entry in fs_err::read_dir(root.join(folder.trim_start_matches('/')))? {
        let entry = entry?;
        let path = format!("{folder}/{}", entry.file_name().display());
        if IGNORED.is_match(&path) || entry.file_name() == DATA_FILE {
            continue;
        }
        if entry.file_type()?.is_dir() {
            list(root, &path, paths)?;
        }
        paths.insert(path);
    }
    Ok(())
}

/// Returns `None` if the path does not exist. A relative link to a file counts as that file.
fn describe(path: &Path, names: &Names) -> io::Result<Option<Fields>> {
    let is_followed = fs_err::read_link(path).is_ok_and(|target| target.is_relative()) && path.is_file();
    let metadata = match if is_followed { fs_err::metadata(path) } else { fs_err::symlink_metadata(path) } {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        other => other?,
    };

    let mut fields = Fields::new();
    fields.insert("mode", format!("{:o}", metadata.mode() & 0o7777));
    fields.insert("owner", format!("{}:{}", names.user(metadata.uid()), names.group(metadata.gid())));
    if metadata.is_symlink() {
        fields.insert("content", format!("link to {}", fs_err::read_link(path)?.display()));
    } else if metadata.is_file() {
        let content = content(path)?;
        if content.is_empty() && fs_err::read(path)?.starts_with(FOREIGN_LINE.as_bytes()) {
            return Ok(None);
        }
        fields.insert("content", content);
    }
    Ok(Some(fields))
}

/// The content without what differs between equal clusters: keys, signatures and the order of lines.
fn content(path: &Path) -> io::Result<String> {
    let bytes = fs_err::read(path)?;
    let Ok(text) = str::from_utf8(&bytes) else { return Ok(hex::encode(Sha256::digest(&bytes))) };
    if text.starts_with("-----BEGIN CERTIFICATE") {
        return certificate(path);
    }
    if text.starts_with("-----BEGIN") {
        return Ok(text.lines().take(1).collect());
    }
    let mut lines: Vec<&str> = text.lines().filter(|line| !line.starts_with(FOREIGN_LINE)).collect();
    lines.sort_unstable();
    Ok(lines.join("\n"))
}

/// The issuer, the names, the type of key, and whether it ends within 45 days.
fn certificate(path: &Path) -> io::Result<String> {
    const COMPARED: [&str; 6] = ["Issuer:", "Subject:", "Public-Key:", "DNS:", "IP Address:", "Certificate will"];
    let mut openssl = Command::new("openssl");
    openssl.args(["x509", "-noout", "-text", "-checkend", "3888000", "-in"]).arg(path);
    let output = Running::start(openssl).wait();
    let lines = output.stdout.lines().map(str::trim);
    let compared: Vec<&str> = lines.filter(|line| COMPARED.iter().any(|start| line.starts_with(start))).collect();
    if compared.is_empty() {
        return Err(io::Error::other(output.to_string()));
    }
    Ok(compared.join("\n"))
}

/// Each name in `/etc/hosts` is a fact. That of a service follows it to any node, so its address is left out.
fn read_host_names(machine: &Machine, facts: &mut Facts) -> io::Result<()> {
    let text = machine.read("/etc/hosts")?;
    let mut addresses: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for line in text.lines() {
        let words: Vec<&str> = line.split_whitespace().take_while(|word| !word.starts_with('#')).collect();
        for name in words.iter().skip(1) {
            addresses.entry(name).or_default().extend((!name.contains(".service")).then_some(words[0]));
        }
    }
    for (name, addresses) in addresses {
        facts.add(format!("name {name}"), [("addresses", addresses.join(" "))]);
    }
    Ok(())
}
