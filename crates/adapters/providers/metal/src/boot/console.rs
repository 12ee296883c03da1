//! Records the serial console of a machine through its BMC, which keeps no history.

use std::io::Write as _;
use std::path::PathBuf;
use std::time::Duration;

use muster_bmc::Console;
use muster_provider::ProviderError;
use muster_stdx::chain;
use muster_types::Mac;
use tokio::time::{Instant, sleep_until, timeout_at};

use crate::messages::KEY_LINE;
use crate::metal::Metal;
use crate::record::Record;

const FINGERPRINT_DIGITS: usize = 32;
/// Enough for the last line with a key.
const RECENT_BYTES_MAX: usize = 4096;
/// The first stage prints its key every second.
const FINGERPRINT_TIMEOUT: Duration = Duration::from_secs(15);

pub(crate) struct Recorder {
    /// Or why it cannot be read.
    console: Result<Console, String>,
    file: PathBuf,
    recent: String,
}

pub(crate) fn file(metal: &Metal, mac: Mac) -> PathBuf {
    metal.folder.join("consoles").join(mac.to_string())
}

impl Recorder {
    pub(crate) async fn open(metal: &Metal, record: &Record) -> Self {
        let console = match metal.bmcs.for_observing(&record.boot) {
            Some(bmc) => bmc.console().await.map_err(|error| chain(&error)),
            None => Err("it has no BMC that can be used".to_owned()),
        };
        Self { console, file: file(metal, record.mac), recent: String::new() }
    }

    pub(crate) fn problem(&self) -> Option<&str> {
        self.console.as_ref().err().map(String::as_str)
    }

    pub(crate) async fn record_for(&mut self, time: Duration) {
        let end = Instant::now() + time;
        while self.read(end).await {}
        sleep_until(end).await;
    }

    /// False if it shows no key. Fails if it shows another one.
    pub(crate) async fn shows_key(&mut self, key: &str, mac: Mac) -> Result<bool, ProviderError> {
        match self.next_fingerprint(FINGERPRINT_TIMEOUT).await {
            Some(shown) if shown != crate::encryption::fingerprint(key) => {
                let message = format!("the machine that reports as {mac} is not the one that its BMC controls");
                let hint =
                    "check that `mac` and `bmc` belong together, and that no other machine uses this MAC address";
                Err(ProviderError::permanent("boot", message).hint(hint))
            }
            shown => Ok(shown.is_some()),
        }
    }

    /// The fingerprint that the first stage prints next; `None` if none appears within the time.
    async fn next_fingerprint(&mut self, time: Duration) -> Option<String> {
        // What is waiting may be from an earlier boot.
        self.record_for(Duration::from_millis(100)).await;
        self.recent.clear();
        let end = Instant::now() + time;
        while self.read(end).await {
            if let Some(found) = fingerprint_in(&self.recent) {
                return Some(found.to_owned());
            }
        }
        None
    }

    /// Frees the BMC's only session.
    pub(crate) async fn close(self) {
        if let Ok(console) = self.console {
            console.close().await;
        }
        muster_stdx::shorten_log(&self.file).ok();
    }

    /// Returns false when nothing more arrives before `end`.
    async fn read(&mut self, end: Instant) -> bool {
        let Ok(console) = &mut self.console else { return false };
        let Ok(bytes) = timeout_at(end, console.read()).await else { return false };
        let Some(bytes) = bytes else {
            self.console = Err("the BMC has closed its console".to_owned());
            return false;
        };
        let folder = self.file.parent().unwrap_or(&self.file);
        // The boot does not depend on this file.
        muster_stdx::create_in_private_dir(folder, || muster_stdx::append_private(&self.file))
            .and_then(|mut file| file.write_all(&bytes))
            .ok();
        self.recent.push_str(&String::from_utf8_lossy(&bytes));
        self.recent.drain(..self.recent.ceil_char_boundary(self.recent.len().saturating_sub(RECENT_BYTES_MAX)));
        Instant::now() < end
    }
}

/// Only a complete line counts: serial lines lose characters.
fn fingerprint_in(text: &str) -> Option<&str> {
    let found = text.split(KEY_LINE).skip(1).filter_map(|rest| Some(rest.split_once(['\r', '\n'])?.0));
    found.filter(|word| word.len() == FINGERPRINT_DIGITS && word.bytes().all(|digit| digit.is_ascii_hexdigit())).last()
}

/// The lines of a recording, without the control sequences of firmware screens.
pub(crate) fn lines(recorded: &[u8], count: usize) -> Vec<String> {
    let text = String::from_utf8_lossy(recorded);
    let mut parts = text.split('\x1b');
    let mut plain = parts.next().unwrap_or_default().to_owned();
    for sequence in parts {
        let Some((end, rest)) =
            sequence.find(|letter: char| letter.is_ascii_alphabetic()).map(|at| sequence[at..].split_at(1))
        else {
            continue;
        };
        // The cursor is placed somewhere else.
        plain.extend([if end == "H" { "\n" } else { "" }, rest]);
    }
    let lines = plain.split(['\n', '\r']).map(|line| line.replace(char::is_control, "").trim_end().to_owned());
    let mut lines: Vec<String> = lines.filter(|line| !line.is_empty()).collect();
    lines.split_off(lines.len().saturating_sub(count))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_complete_fingerprint_counts() {
        let (first, second) = ("a".repeat(32), "b".repeat(32));
        let line = |word: &str| format!("muster: {KEY_LINE}{word}\r\n");
        assert_eq!(fingerprint_in(&(line(&first) + &line(&second))), Some(second.as_str()));
        assert_eq!(fingerprint_in(&line(&first[1..])), None);
        assert_eq!(fingerprint_in(line(&first).trim_end()), None);
    }

    #[test]
    fn screens_of_firmware_become_lines() {
        let recorded = b"old\r\n\x1b[2J\x1b[01;01H\x1b[0mStart PXE\x1b[02;01Hover IPv4\x07\r\n\r\n\x1b[";
        assert_eq!(lines(recorded, 2), ["Start PXE", "over IPv4"]);
    }
}
