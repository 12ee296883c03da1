//! Limits the size of log files that other processes keep open.

use std::io::{self, Read as _, Seek as _, SeekFrom, Write as _};
use std::path::Path;

const BYTES_MAX: u64 = 8 << 20;

/// Cuts a log of more than 8 MiB to its last 2 MiB, in place. What is appended meanwhile may be lost.
pub fn shorten_log(log: &Path) -> io::Result<()> {
    let length = fs_err::metadata(log)?.len();
    if length <= BYTES_MAX {
        return Ok(());
    }
    let (mut file, mut end) = (fs_err::OpenOptions::new().read(true).append(true).open(log)?, Vec::new());
    file.seek(SeekFrom::Start(length - BYTES_MAX / 4))?;
    (&mut file).take(BYTES_MAX).read_to_end(&mut end)?;
    file.set_len(0)?;
    file.write_all(&end)
}

/// The standard error of a background process, shortened first if it is a log file.
pub fn bounded_stderr() -> io::Stderr {
    shorten_log(Path::new("/proc/self/fd/2")).ok();
    io::stderr()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_log_keeps_its_end_and_its_writer() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let mut writer = crate::append_private(file.path()).unwrap();
        writer.set_len(BYTES_MAX).unwrap();
        writer.write_all(b"before ").unwrap();
        shorten_log(file.path()).unwrap();
        writer.write_all(b"after").unwrap();
        let kept = fs_err::read(file.path()).unwrap();
        assert!(kept.ends_with(b"before after") && kept.len() == (2 << 20) + 5);
    }
}
