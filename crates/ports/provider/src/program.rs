//! Checks that this program can run as the agent on other systems, where it must not need shared libraries.

use std::io::{self, Read as _};
use std::path::Path;

use crate::ProviderError;

/// As in `elf(5)`: the fields of a 64-bit file with the offset of the program header table, its entry size and its length.
const TABLE_AT: std::ops::Range<usize> = 32..40;
const ROW_BYTES_AT: std::ops::Range<usize> = 54..56;
const ROWS_AT: std::ops::Range<usize> = 56..58;
/// The segment that names the dynamic loader.
const PT_INTERP: u32 = 3;
/// Enough for the header and the table, which follows it.
const HEAD_BYTES: u64 = 16 << 10;

/// Refuses a program that needs this machine's shared libraries. `place`: where it is to run, such as `the hosts`.
pub fn require_static(program: &Path, place: &str) -> Result<(), ProviderError> {
    let unreadable =
        |source| ProviderError::permanent("provide this program to nodes", "cannot read it").source(source);
    if !needs_libraries(&head(program).map_err(unreadable)?) {
        return Ok(());
    }
    let message = format!("this muster needs shared libraries of this machine, which {place} may lack");
    let target = format!("{}-unknown-linux-gnu", std::env::consts::ARCH);
    let command = format!(
        "build it statically: RUSTFLAGS=\"-C target-feature=+crt-static\" cargo install --force --target {target} \
         --path crates/muster (or `--git ADDRESS muster` in place of the path)"
    );
    Err(ProviderError::permanent("provide this program to nodes", message).hint(command))
}

fn head(program: &Path) -> io::Result<Vec<u8>> {
    // An update may have replaced the file since this program was started.
    let program = if program.is_file() { program } else { Path::new("/proc/self/exe") };
    let mut head = Vec::new();
    fs_err::File::open(program)?.take(HEAD_BYTES).read_to_end(&mut head)?;
    Ok(head)
}

/// Whether a program needs the dynamic loader. Supports only this machine's byte order, as other programs cannot run here.
fn needs_libraries(head: &[u8]) -> bool {
    let short = |at: std::ops::Range<usize>| Some(u16::from_ne_bytes(head.get(at)?.try_into().ok()?));
    let table = || Some(u64::from_ne_bytes(head.get(TABLE_AT)?.try_into().ok()?));
    let (Some(table), Some(bytes), Some(rows)) = (table(), short(ROW_BYTES_AT), short(ROWS_AT)) else { return false };
    let Ok(table) = usize::try_from(table) else { return false };
    let table = head.get(table..).unwrap_or_default();
    let kind = |row: &[u8]| row.first_chunk().map(|kind| u32::from_ne_bytes(*kind));
    table.chunks(usize::from(bytes.max(1))).take(usize::from(rows)).any(|row| kind(row) == Some(PT_INTERP))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_program_with_shared_libraries_is_refused() {
        // Every distribution links its shell dynamically; this test is linked like the program itself.
        let (shared, whole) = (Path::new("/bin/sh"), std::env::current_exe().unwrap());
        require_static(&whole, "the hosts").unwrap();
        let refused = require_static(shared, "the hosts").unwrap_err();
        assert!(refused.to_string().contains("which the hosts may lack"), "{refused}");
        assert!(refused.hint.contains("+crt-static") && refused.hint.contains("cargo install"), "{}", refused.hint);
        assert!(!needs_libraries(b"#!/bin/sh\n") && !needs_libraries(&[0xff; 80]));
    }
}
