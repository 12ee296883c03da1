//! Finds the hardware of this machine. Only reads.

use std::io::{self, Read as _, Seek as _, SeekFrom};
use std::path::Path;

use serde::Deserialize;

use super::{command, output};
use crate::hardware::{Card, DiskFacts, Hardware, Marks};

/// A blank disk has no signature, and only one value in this many bytes at each end.
const END_BYTES: u64 = 1 << 20;
const COLUMNS: &str = "PATH,TYPE,SIZE,SERIAL,WWN,MODEL,RM,TRAN,PTTYPE,PTUUID,FSTYPE,LABEL,UUID,PARTLABEL";
/// The content of a disk is described by at most this many of its parts.
const PARTS_MAX: usize = 6;

#[derive(Deserialize)]
struct Listing {
    blockdevices: Vec<Device>,
}

#[derive(Deserialize)]
struct Device {
    path: String,
    #[serde(rename = "type")]
    kind: String,
    size: u64,
    serial: Option<String>,
    wwn: Option<String>,
    model: Option<String>,
    rm: bool,
    tran: Option<String>,
    pttype: Option<String>,
    ptuuid: Option<String>,
    fstype: Option<String>,
    label: Option<String>,
    uuid: Option<String>,
    partlabel: Option<String>,
    #[serde(default)]
    children: Vec<Device>,
}

pub(super) fn hardware() -> io::Result<Hardware> {
    let dmi = |name: &str| text(Path::new("/sys/class/dmi/id").join(name));
    let (processors, memory) = (text("/proc/cpuinfo"), text("/proc/meminfo"));
    let value = |all: &str, key: &str| {
        all.lines().find_map(|line| Some(line.strip_prefix(key)?.split_once(':')?.1.trim().to_owned()))
    };
    let kib = value(&memory, "MemTotal").and_then(|value| value.trim_end_matches(" kB").parse::<u64>().ok());
    Ok(Hardware {
        product: format!("{} {}", dmi("sys_vendor"), dmi("product_name")).trim().to_owned(),
        serial: dmi("product_serial"),
        processor: value(&processors, "model name").unwrap_or_default(),
        cpus: processors.lines().filter(|line| line.starts_with("processor")).count(),
        memory_bytes: kib.unwrap_or_default() << 10,
        disks: disks()?,
        cards: cards()?,
        key_store: super::machine_key::store(),
    })
}

fn text(path: impl AsRef<Path>) -> String {
    fs_err::read_to_string(path).unwrap_or_default().trim().to_owned()
}

fn cards() -> io::Result<Vec<Card>> {
    let card = |entry: fs_err::DirEntry| {
        let driver = fs_err::read_link(entry.path().join("device/driver")).ok()?;
        Some(Card {
            name: entry.file_name().to_string_lossy().into_owned(),
            mac: text(entry.path().join("address")).parse().ok()?,
            driver: driver.file_name()?.to_string_lossy().into_owned(),
        })
    };
    let mut cards: Vec<Card> = fs_err::read_dir("/sys/class/net")?.flatten().filter_map(card).collect();
    cards.sort_by_key(|card| card.mac);
    Ok(cards)
}

pub(super) fn disks() -> io::Result<Vec<DiskFacts>> {
    output(command("udevadm", &["settle", "--timeout", "60"])).ok();
    let listing = output(command("lsblk", &["--json", "--tree", "--bytes", "--output", COLUMNS]))?;
    let devices = serde_json::from_str::<Listing>(&listing)?.blockdevices;
    Ok(devices.iter().filter(|device| device.kind == "disk" && device.size > 0).map(facts).collect())
}

fn facts(device: &Device) -> DiskFacts {
    let plain = |value: &Option<String>| value.as_deref().unwrap_or_default().trim().to_owned();
    let mut marks = device.children.iter().filter_map(|part| part.partlabel.clone());
    DiskFacts {
        device: device.path.clone(),
        serial: plain(&device.serial),
        wwn: plain(&device.wwn),
        model: plain(&device.model),
        bytes: device.size,
        is_removable: device.rm || device.tran.as_deref() == Some("usb"),
        content: named_content(device).unwrap_or_else(|| other_content(Path::new(&device.path), device.size)),
        mark: marks.find(|name| name.starts_with(Marks::PREFIX)).unwrap_or_default(),
    }
}

/// `gpt 3f2a91c0 with ext4 "home" 77d1a0b2`
fn named_content(disk: &Device) -> Option<String> {
    let id = |id: &Option<String>| id.as_ref().map(|id| format!(" {}", id.get(..8).unwrap_or(id))).unwrap_or_default();
    let file_system = |device: &Device| {
        let label = device.label.as_ref().map(|label| format!(" \"{label}\"")).unwrap_or_default();
        Some(format!("{}{label}{}", device.fstype.as_ref()?, id(&device.uuid)))
    };
    let parts: Vec<String> = [disk].into_iter().chain(&disk.children).filter_map(file_system).take(PARTS_MAX).collect();
    let table = disk.pttype.as_ref().map(|kind| format!("{kind} partition table{}", id(&disk.ptuuid)));
    let all: Vec<String> = table.into_iter().chain((!parts.is_empty()).then(|| parts.join(" and "))).collect();
    (!all.is_empty()).then(|| all.join(" with "))
}

/// What cannot be examined is not blank.
fn other_content(device: &Path, bytes: u64) -> String {
    let mut wipefs = command("wipefs", &["--no-act", "--noheadings", "--output", "TYPE"]);
    wipefs.arg(device);
    match output(wipefs).and_then(|signatures| Ok((signatures, has_uniform_ends(device, bytes)?))) {
        Ok((signatures, _)) if !signatures.trim().is_empty() => {
            signatures.split_whitespace().collect::<Vec<_>>().join(" and ")
        }
        Ok((_, true)) => String::new(),
        Ok((_, false)) => "data of an unknown kind".to_owned(),
        Err(error) => format!("unreadable: {}", error.kind()),
    }
}

fn has_uniform_ends(device: &Path, bytes: u64) -> io::Result<bool> {
    let (mut file, mut ends) = (fs_err::File::open(device)?, Vec::new());
    for start in [0, bytes.saturating_sub(END_BYTES)] {
        file.seek(SeekFrom::Start(start))?;
        file.by_ref().take(END_BYTES).read_to_end(&mut ends)?;
    }
    Ok([0, 0xff].into_iter().any(|value| ends == vec![value; ends.len()]))
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::FileExt as _;

    use super::*;

    #[test]
    fn data_without_a_signature_is_not_blank() {
        let size = 8 << 20;
        for (place, expected) in
            [(None, ""), (Some(4000), "data of an unknown kind"), (Some(size - 1), "data of an unknown kind")]
        {
            let disk = tempfile::NamedTempFile::new().unwrap();
            disk.as_file().set_len(size).unwrap();
            if let Some(place) = place {
                disk.as_file().write_all_at(b"x", place).unwrap();
            }
            assert_eq!(other_content(disk.path(), size), expected);
        }
        assert!(other_content(Path::new("/no/such/disk"), size).starts_with("unreadable"));
    }
}
