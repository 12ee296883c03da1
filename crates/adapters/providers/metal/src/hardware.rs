//! What the first stage finds in a machine, and the choice of the disk for its system.

use std::fmt;

use muster_types::{ByteSize, ClientToken, Mac, OneLine};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Smaller disks are not candidates.
pub(crate) const DISK_BYTES_MIN: u64 = 4 << 30;
/// Values of `disk` that choose by size.
pub(crate) const RULES: [&str; 2] = ["smallest", "largest"];

pub(crate) fn rule(name: &str) -> Option<&'static str> {
    RULES.into_iter().find(|rule| rule.eq_ignore_ascii_case(name.trim()))
}

#[derive(Debug, Clone, Default, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
pub struct Hardware {
    /// The maker and the model.
    pub product: String,
    /// Not unique: some makers give all machines the same.
    pub serial: String,
    pub processor: String,
    /// Hardware threads.
    pub cpus: usize,
    pub memory_bytes: u64,
    pub disks: Vec<DiskFacts>,
    pub cards: Vec<Card>,
    /// `TPM` or `UEFI variable`: where it can keep a key without a disk.
    pub key_store: Option<String>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
pub struct DiskFacts {
    /// Changes between boots.
    pub device: String,
    pub serial: String,
    pub wwn: String,
    pub model: String,
    pub bytes: u64,
    /// A memory stick, a card, or a virtual drive of the BMC.
    pub is_removable: bool,
    /// What is on it, with the ids of its file systems. Empty if it is blank.
    pub content: String,
    /// The name of the partition that Muster has written.
    pub mark: String,
}

#[derive(Debug, Clone, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
pub struct Card {
    pub name: String,
    #[schemars(with = "String")]
    pub mac: Mac,
    pub driver: String,
}

/// The names of the root partition during and after the installation of a machine.
pub(crate) struct Marks {
    pub(crate) unfinished: String,
    pub(crate) finished: String,
}

impl Marks {
    pub(crate) const PREFIX: &str = "muster-";

    /// The start of the token, if the installation was finished.
    pub(crate) fn token_in(mark: &str) -> Option<ClientToken> {
        mark.strip_prefix(Self::PREFIX).filter(|token| !token.starts_with("new-")).map(ClientToken::new)
    }

    pub(crate) fn of(token: &ClientToken) -> Self {
        // The name of a partition has at most 36 letters.
        let token: String = token.as_str().chars().take(24).collect();
        Self { unfinished: format!("{}new-{token}", Self::PREFIX), finished: format!("{}{token}", Self::PREFIX) }
    }
}

impl DiskFacts {
    /// Its serial number, or else its WWN.
    pub fn id(&self) -> &str {
        if self.serial.is_empty() { &self.wwn } else { &self.serial }
    }

    pub(crate) fn is_named(&self, name: &str) -> bool {
        let plain = |text: &str| text.trim().to_ascii_lowercase().trim_start_matches("0x").to_owned();
        [&self.serial, &self.wwn].into_iter().any(|own| !own.is_empty() && plain(own) == plain(name))
    }
}

impl fmt::Display for DiskFacts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let id = if self.id().is_empty() { "without a serial number" } else { self.id() };
        let content = if self.content.is_empty() { "blank" } else { &self.content };
        let model = if self.model.is_empty() { String::new() } else { format!("{}, ", self.model) };
        let wwn = if self.wwn.is_empty() || self.wwn == id { String::new() } else { format!("WWN {}, ", self.wwn) };
        let text = format!("{id} ({wwn}{model}{}, {content})", ByteSize(self.bytes >> 20 << 20));
        write!(f, "{}", OneLine(&text))
    }
}

impl Hardware {
    /// A disk with several paths counts once.
    fn distinct_disks(&self) -> impl Iterator<Item = &DiskFacts> {
        let mut seen = std::collections::BTreeSet::new();
        self.disks.iter().filter(move |disk| {
            disk.wwn.is_empty() || seen.insert((&disk.wwn, &disk.serial, disk.bytes, &disk.content))
        })
    }

    /// A name that only this disk has, or nothing. Volumes of one RAID controller may share a serial number.
    pub(crate) fn id_of<'a>(&self, disk: &'a DiskFacts) -> &'a str {
        let is_unique = |id: &&str| self.distinct_disks().filter(|other| other.is_named(id)).count() == 1;
        [disk.serial.as_str(), &disk.wwn].into_iter().find(is_unique).unwrap_or_default()
    }

    /// The disk of this name or rule, or the only one that can hold a system. The error is a sentence with all disks.
    pub(crate) fn choose(&self, name: Option<&str>) -> Result<&DiskFacts, String> {
        let rule = name.and_then(rule);
        let name = name.filter(|_| rule.is_none());
        let is_candidate = |disk: &&DiskFacts| match name {
            Some(name) => disk.is_named(name),
            None => disk.bytes >= DISK_BYTES_MIN && !disk.is_removable,
        };
        let mut candidates: Vec<&DiskFacts> = self.distinct_disks().filter(is_candidate).collect();
        let sizes = candidates.iter().map(|disk| disk.bytes);
        if let Some(size) = rule.and_then(|rule| if rule == RULES[0] { sizes.min() } else { sizes.max() }) {
            candidates.retain(|disk| disk.bytes == size);
        }
        let problem = match (candidates.as_slice(), name) {
            ([disk], _) if disk.bytes < DISK_BYTES_MIN => format!("the disk {} is smaller than 4 GiB", disk.id()),
            ([disk], _) if self.id_of(disk).is_empty() => "its disk has no serial number or WWN of its own".to_owned(),
            ([disk], _) => return Ok(disk),
            ([], Some(name)) => format!("it has no disk `{name}`"),
            ([], None) => "it has no fixed disk of at least 4 GiB".to_owned(),
            (_, Some(name)) => format!("several of its disks are named `{name}`"),
            (_, None) => "several of its disks could hold the system".to_owned(),
        };
        let disks: Vec<String> = self.disks.iter().map(ToString::to_string).collect();
        Err(format!("{problem}; its disks: {}", if disks.is_empty() { "none".to_owned() } else { disks.join(", ") }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn disk(serial: &str, gib: u64, content: &str) -> DiskFacts {
        let (serial, content) = (serial.to_owned(), content.to_owned());
        DiskFacts { wwn: format!("0x50{gib}"), serial, content, bytes: gib << 30, ..DiskFacts::default() }
    }

    fn chosen(disks: &[DiskFacts], name: Option<&str>) -> Result<String, String> {
        let hardware = Hardware { disks: disks.to_vec(), ..Hardware::default() };
        hardware.choose(name).map(|disk| hardware.id_of(disk).to_owned())
    }

    #[test]
    fn volumes_with_one_serial_number_are_told_apart_and_two_paths_are_one_disk() {
        let disks = [disk("RAID", 20, ""), disk("RAID", 10, ""), disk("RAID", 10, ""), disk("D1", 1, "")];
        for (name, id) in [("0x5020", "0x5020"), ("Smallest", "0x5010"), ("largest", "0x5020")] {
            assert_eq!(chosen(&disks, Some(name)).unwrap(), id);
        }
        assert!(chosen(&disks, None).unwrap_err().contains("RAID (WWN 0x5020"));
        assert_eq!(chosen(&disks[1..], None).unwrap(), "RAID");
        assert!(chosen(&[disk("S1", 10, ""), disk("S2", 10, "")], Some("smallest")).unwrap_err().contains("several"));
    }

    #[test]
    fn a_disk_is_chosen_by_its_serial_number_or_wwn_in_any_order() {
        let mut disks = [disk("S1", 10, ""), disk("D1", 20, "ext4")];
        for _ in 0..2 {
            assert_eq!(chosen(&disks, Some(" s1")).unwrap(), "S1");
            assert_eq!(chosen(&disks, Some("5020")).unwrap(), "D1");
            disks.reverse();
        }
    }

    #[test]
    fn a_mistyped_or_ambiguous_choice_is_refused_with_the_list() {
        let disks = [disk("S1", 10, ""), disk("D1", 20, "ext4")];
        for (name, problem) in
            [(Some("S"), "no disk `S`"), (Some(""), "no disk ``"), (Some("sda"), "no disk"), (None, "several")]
        {
            let message = chosen(&disks, name).unwrap_err();
            assert!(message.contains(problem) && message.contains("S1 (") && message.contains("ext4"), "{message}");
        }
        assert!(chosen(&[disk("S1", 10, ""), disk("S1", 20, "")], Some("S1")).unwrap_err().contains("several"));
        assert!(chosen(&[disk("S1", 1, "")], Some("S1")).unwrap_err().contains("smaller"));
    }

    #[test]
    fn small_and_removable_disks_are_no_candidates() {
        let stick = DiskFacts { is_removable: true, ..disk("U1", 64, "") };
        assert_eq!(chosen(&[stick, disk("D1", 1, "ext4"), disk("S1", 10, "")], None).unwrap(), "S1");
    }
}
