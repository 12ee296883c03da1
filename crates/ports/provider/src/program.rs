//! Chooses the program that runs as the agent on another machine, and checks that it can run there.

use std::io::{self, Read as _};
use std::path::{Path, PathBuf};

use crate::ProviderError;

/// As in `elf(5)`: the fields of a 64-bit file with the offset of the program header table, its entry size and its length.
const TABLE_AT: std::ops::Range<usize> = 32..40;
const ROW_BYTES_AT: std::ops::Range<usize> = 54..56;
const ROWS_AT: std::ops::Range<usize> = 56..58;
/// The same for the table of sections, with which a program ends.
const SECTIONS_AT: std::ops::Range<usize> = 40..48;
const SECTION_BYTES_AT: std::ops::Range<usize> = 58..60;
const SECTION_COUNT_AT: std::ops::Range<usize> = 60..62;
/// The segment that names the dynamic loader.
const PT_INTERP: u32 = 3;
/// Enough for the header and the table, which follows it.
const HEAD_BYTES: u64 = 16 << 10;
/// The start of a 64-bit file with the least significant byte first.
const ELF_64: &[u8] = b"\x7fELF\x02\x01";
const MACHINE_AT: std::ops::Range<usize> = 18..20;
/// The values of that field, with the names that `uname -m` prints.
const MACHINES: [(u16, &str); 4] = [(62, "x86_64"), (183, "aarch64"), (243, "riscv64"), (21, "ppc64le")];
/// Each build contains this text, since it searches others for it: a program for another architecture cannot be asked.
const VERSION_MARK: &str = concat!("\0muster program ", env!("CARGO_PKG_VERSION"), "\0");
/// The folder of the packages with programs for other architectures.
const INSTALLED: &str = "/usr/lib/muster";

/// The remedy for errors of `program_for`.
pub const PROGRAM_HINT: &str = "nodes need Linux, and a static `muster` of this version for their architecture: install its package \
    `muster-nodes-ARCHITECTURE`, or put it next to this program as `muster-` plus the node's `uname -m`";

/// The program for a machine: `own`, or a build of the same version beside it, such as `muster-aarch64`. `platform` is what
/// `uname -sm` prints, or only the architecture, also by Debian's name.
pub fn program_for(own: &Path, platform: &str) -> Result<PathBuf, String> {
    let (system, machine) = platform.trim().rsplit_once(' ').unwrap_or(("linux", platform.trim()));
    if !system.eq_ignore_ascii_case("linux") {
        return Err(format!("{system} is not Linux"));
    }
    let machine = match machine {
        "amd64" => "x86_64",
        "arm64" => "aarch64",
        other => other,
    };
    if machine == std::env::consts::ARCH {
        return Ok(running(own).to_owned());
    }
    let name = format!("muster-{machine}");
    let places = [own.with_file_name(&name), Path::new(INSTALLED).join(&name)];
    let mut first_fault = None;
    for path in places.iter().filter(|path| path.is_file()) {
        match program_fault(&fs_err::read(path).map_err(|error| error.to_string())?, machine) {
            None => return Ok(path.clone()),
            Some(fault) => first_fault.get_or_insert(format!("{machine}: {} {fault}", path.display())),
        };
    }
    Err(first_fault.unwrap_or_else(|| format!("{machine}: {} is missing", places[0].display())))
}

/// Why a program cannot be the agent of this version on such a machine.
pub fn program_fault(program: &[u8], machine: &str) -> Option<String> {
    let is_64 = program.starts_with(ELF_64);
    let field = program.get(MACHINE_AT).filter(|_| is_64);
    let found = MACHINES.iter().find(|(number, _)| field == Some(&number.to_le_bytes())).map(|(_, name)| *name);
    if !program.starts_with(&ELF_64[..4]) {
        return Some("is not a program for Linux".to_owned());
    }
    if found != MACHINES.iter().map(|(_, name)| *name).find(|name| *name == machine) {
        return Some(format!("is a program for {}", found.unwrap_or("another architecture")));
    }
    if is_64 && needs_libraries(program) {
        return Some("needs shared libraries".to_owned());
    }
    if is_64 && whole_length(program).is_none_or(|length| (program.len() as u64) < length) {
        return Some("is incomplete".to_owned());
    }
    let mark = std::hint::black_box(VERSION_MARK).as_bytes();
    memchr::memmem::find(program, mark).is_none().then(|| format!("is not version {}", env!("CARGO_PKG_VERSION")))
}

fn whole_length(program: &[u8]) -> Option<u64> {
    let short = |at: std::ops::Range<usize>| Some(u64::from(u16::from_le_bytes(program.get(at)?.try_into().ok()?)));
    let sections = u64::from_le_bytes(program.get(SECTIONS_AT)?.try_into().ok()?);
    sections.checked_add(short(SECTION_BYTES_AT)? * short(SECTION_COUNT_AT)?)
}

/// An update may have replaced the file since this program was started.
fn running(program: &Path) -> &Path {
    if program.is_file() { program } else { Path::new("/proc/self/exe") }
}

/// Refuses a program that needs this machine's shared libraries. `place`: where it is to run, such as `the hosts`.
pub fn require_static(program: &Path, place: &str) -> Result<(), ProviderError> {
    let unreadable =
        |source| ProviderError::permanent("provide this program to nodes", "cannot read it").source(source);
    if !needs_libraries(&head(program).map_err(unreadable)?) {
        return Ok(());
    }
    let message = format!("this muster needs shared libraries of this machine, which {place} may lack");
    let command = "build it statically: RUSTFLAGS=\"-C target-feature=+crt-static\" cargo install --force --locked --target \
                   host-tuple --git ADDRESS muster (or `--path crates/muster` in a clone)";
    Err(ProviderError::permanent("provide this program to nodes", message).hint(command))
}

fn head(program: &Path) -> io::Result<Vec<u8>> {
    let mut head = Vec::new();
    fs_err::File::open(running(program))?.take(HEAD_BYTES).read_to_end(&mut head)?;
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
    fn programs_for_other_machines_are_checked() {
        let folder = tempfile::tempdir().unwrap();
        let (own, other) = (folder.path().join("muster"), folder.path().join("muster-riscv64"));
        let chosen = |bytes: &[u8]| {
            fs_err::write(&other, bytes).unwrap();
            program_for(&own, "Linux riscv64\n")
        };
        let for_riscv = |mut bytes: Vec<u8>| {
            bytes[MACHINE_AT].copy_from_slice(&243u16.to_le_bytes());
            bytes
        };
        assert!(program_for(&own, "riscv64").unwrap_err().ends_with("/muster-riscv64 is missing"));
        let this = fs_err::read("/proc/self/exe").unwrap();
        assert!(chosen(&this).unwrap_err().ends_with(&format!("is a program for {}", std::env::consts::ARCH)));
        let this = for_riscv(this);
        assert!(chosen(&this[..this.len() - 1]).unwrap_err().ends_with("is incomplete"));
        let mut empty = this[..4096].to_vec();
        empty.resize(this.len(), 0);
        assert!(chosen(&empty).unwrap_err().contains("is not version "));
        assert!(chosen(&for_riscv(fs_err::read("/bin/sh").unwrap())).unwrap_err().ends_with("needs shared libraries"));
        assert!(chosen(b"<html>").unwrap_err().ends_with("is not a program for Linux"));
        assert_eq!(chosen(&this).unwrap(), other);
        fs_err::write(&own, "").unwrap();
        assert_eq!(program_for(&own, &format!("Linux {}", std::env::consts::ARCH)).unwrap(), own);
        assert_eq!(program_for(&own, "Darwin arm64").unwrap_err(), "Darwin is not Linux");
    }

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
