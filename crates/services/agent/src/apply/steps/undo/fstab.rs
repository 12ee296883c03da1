//! Finds and replaces the lines of one mount in fstab.

use muster_cloudinit::Mount;

use crate::apply::steps::context::Machine;
use crate::apply::steps::{StepError, files};

pub(crate) const FSTAB: &str = "/etc/fstab";

pub(in crate::apply) fn read(machine: &Machine) -> Result<Vec<u8>, StepError> {
    Ok(files::read(&files::resolve(machine, FSTAB)?)?.unwrap_or_default())
}

pub(crate) fn is_swap(mount: &Mount) -> bool {
    mount.filesystem == "swap"
}

/// Escapes blanks and backslashes as in fstab and mountinfo.
pub(crate) fn escape(text: &str) -> String {
    text.replace('\\', r"\134").replace(' ', r"\040").replace('\t', r"\011")
}

pub(super) fn unescape(text: &str) -> String {
    text.replace(r"\040", " ").replace(r"\011", "\t").replace(r"\134", "\\")
}

/// Turns a tag such as `LABEL=data` into its path below `/dev`.
pub(crate) fn device_path(device: &str) -> String {
    match device.split_once('=') {
        Some((tag @ ("LABEL" | "UUID" | "PARTLABEL" | "PARTUUID"), value)) => {
            format!("/dev/disk/by-{}/{}", tag.to_ascii_lowercase(), value.trim_matches('"'))
        }
        _ => device.to_owned(),
    }
}

/// Without a line break.
pub(crate) fn line(mount: &Mount) -> String {
    let fields = [&mount.device, &mount.point, &mount.filesystem, &mount.options, &mount.dump, &mount.pass];
    fields.map(|field| escape(field)).join("\t")
}

pub(super) fn fields(line: &[u8]) -> Vec<String> {
    String::from_utf8_lossy(line).split_whitespace().map(unescape).collect()
}

pub(crate) fn is_same(found: &[u8], line: &str) -> bool {
    fields(found) == fields(line.as_bytes())
}

/// The mount point of a line, or for swap its device.
pub(crate) fn target(line: &[u8]) -> Option<String> {
    match &fields(line)[..] {
        [comment, ..] if comment.starts_with('#') => None,
        [device, _, kind, ..] if kind == "swap" => Some(device.clone()),
        [_, point, ..] => Some(format!("/{}", point.trim_matches('/'))),
        _ => None,
    }
}

/// The lines with the same target as this one.
pub(crate) fn lines_like<'a>(text: &'a [u8], line: &str) -> Vec<&'a [u8]> {
    text.split_inclusive(|byte| *byte == b'\n').filter(|found| target(found) == target(line.as_bytes())).collect()
}

/// The text with `new` in place of those lines, or at the end if there are none.
pub(crate) fn replaced(text: &[u8], line: &str, mut new: &[u8]) -> Vec<u8> {
    let mut parts = Vec::new();
    for found in text.split_inclusive(|byte| *byte == b'\n') {
        parts.push(if target(found) == target(line.as_bytes()) { std::mem::take(&mut new) } else { found });
    }
    let parts = parts.into_iter().chain([new]).filter(|part| !part.is_empty());
    parts.flat_map(|part| [part.strip_suffix(b"\n").unwrap_or(part), b"\n"].concat()).collect()
}

/// The type in the current line for this mount point, if it keeps its files only in memory.
pub(crate) fn memory_type(text: &[u8], mount: &Mount) -> Option<String> {
    let kind = fields(lines_like(text, &line(mount)).last()?).into_iter().nth(2);
    kind.filter(|kind| matches!(kind.as_str(), "tmpfs" | "ramfs"))
}
