//! Checks that this program can run as the agent in a node's image, where it must not need shared libraries.

use std::io::{self, Read as _};
use std::path::Path;

use muster_provider::ProviderError;

use crate::image::HOST;

/// As in `elf(5)`: the fields of a 64-bit file with the offset of the program header table, its entry size and its length.
const TABLE_AT: std::ops::Range<usize> = 32..40;
const ROW_BYTES_AT: std::ops::Range<usize> = 54..56;
const ROWS_AT: std::ops::Range<usize> = 56..58;
/// The segment that names the dynamic loader.
const PT_INTERP: u32 = 3;
/// Enough for the header and the table, which follows it.
const HEAD_BYTES: u64 = 16 << 10;

/// Refuses a program that needs this machine's shared libraries if the image may have other ones or none.
pub(crate) fn check(program: &Path, image: Option<&str>) -> Result<(), ProviderError> {
    let Some(image) = image.filter(|image| *image != HOST) else { return Ok(()) };
    let unreadable =
        |source| ProviderError::permanent("provide this program to nodes", "cannot read it").source(source);
    if !needs_libraries(&head(program).map_err(unreadable)?) {
        return Ok(());
    }
    let message = format!("this muster needs shared libraries of this machine, which the image `{image}` may lack");
    let target = format!("{}-unknown-linux-gnu", std::env::consts::ARCH);
    let command = format!(
        "build it statically: RUSTFLAGS=\"-C target-feature=+crt-static\" cargo install --force --target {target} \
         --path crates/muster (or `--git ADDRESS muster` in place of the path)"
    );
    Err(ProviderError::permanent("provide this program to nodes", message).hint(command))
}

fn head(program: &Path) -> io::Result<Vec<u8>> {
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
    fn a_program_with_shared_libraries_runs_only_in_the_host_image() {
        // Every distribution links its shell dynamically; this test is linked like the program itself.
        let (shared, whole) = (Path::new("/bin/sh"), std::env::current_exe().unwrap());
        check(shared, None).unwrap();
        check(shared, Some("host")).unwrap();
        check(&whole, Some("debian-12")).unwrap();
        let refused = check(shared, Some("debian-12")).unwrap_err();
        assert!(refused.to_string().contains("the image `debian-12`"), "{refused}");
        assert!(refused.hint.contains("+crt-static") && refused.hint.contains("cargo install"), "{}", refused.hint);
        assert!(!needs_libraries(b"#!/bin/sh\n") && !needs_libraries(&[0xff; 80]));
    }
}
