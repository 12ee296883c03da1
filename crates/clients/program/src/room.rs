//! Measures how much may be written to a disk without using up its reserve.

use std::io;
use std::path::Path;

/// The reserve is this part of the disk, up to `RESERVE_BYTES_MAX`. It is at most half of the free space, so that
/// a disk that is nearly full still takes a small file.
const RESERVE_DIVISOR: u64 = 20;
const RESERVE_BYTES_MAX: u64 = 512 << 20;
/// The room of a file system in memory that has no size. Limits of the kernel overflow near 2^63.
const UNLIMITED_BYTES: u64 = 1 << 60;

/// The free space of a file system, apart from a reserve for the machine's other programs and for the agent's records.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Room {
    pub bytes: u64,
    reserve: u64,
}

impl Room {
    /// Prints what `parse` reads, for the current folder of another machine.
    pub const SCRIPT: &str = "stat -f -c '%a %b %S' .";

    pub fn of(folder: &Path) -> io::Result<Self> {
        let found = nix::sys::statvfs::statvfs(folder)?;
        Ok(Self::from_blocks(found.blocks_available(), found.blocks(), found.fragment_size()))
    }

    pub fn parse(printed: &str) -> Option<Self> {
        let numbers: Vec<u64> = printed.split_whitespace().map(|word| word.parse().ok()).collect::<Option<_>>()?;
        let [available, total, block_bytes] = numbers[..] else { return None };
        Some(Self::from_blocks(available, total, block_bytes))
    }

    /// For a writer that has begun with this room. A disk that cannot be measured makes the writer fail by itself.
    pub fn is_used_up(self, folder: &Path) -> bool {
        Self::of(folder).is_ok_and(|now| now.bytes + now.reserve <= self.reserve)
    }

    fn from_blocks(available: u64, total: u64, block_bytes: u64) -> Self {
        if total == 0 {
            return Self { bytes: UNLIMITED_BYTES, reserve: 0 };
        }
        let free = available.saturating_mul(block_bytes).min(UNLIMITED_BYTES);
        let reserve = (total.saturating_mul(block_bytes) / RESERVE_DIVISOR).min(RESERVE_BYTES_MAX).min(free / 2);
        Self { bytes: free - reserve, reserve }
    }
}
