//! Returns unused memory to the kernel.

use std::io;

/// Returns freed memory to the kernel, which the allocator keeps if memory in use lies above it. This scans all free memory,
/// so call it only after a lot was freed.
#[cfg(target_env = "gnu")]
pub fn give_back() {
    // SAFETY: it accepts any number, and moves nothing that is in use.
    unsafe { libc::malloc_trim(0) };
}

/// Other allocators do this by themselves.
#[cfg(not(target_env = "gnu"))]
pub fn give_back() {}

/// Permissions of mappings of the program's file: code, and the constants before it. Both are read-only, so they can be
/// loaded again at any time.
const CODE: &str = "r-xp";
const CONSTANTS: &str = "r--p";

/// Unmaps the program's code and constants. Pages still in use are mapped again immediately; those that only the startup
/// needed stay unmapped, and the kernel can use the memory otherwise. For long-running processes.
pub fn forget_start() -> io::Result<()> {
    let program = fs_err::read_link("/proc/self/exe")?;
    let program = program.to_string_lossy();
    for line in fs_err::read_to_string("/proc/self/maps")?.lines() {
        let Some((start, end)) = forgettable(line, &program) else { continue };
        // SAFETY: a private mapping of a file that cannot be written to while it is executed, and that was not changed in
        // memory: the same bytes are loaded again on access.
        if unsafe { libc::madvise(start as *mut libc::c_void, end - start, libc::MADV_DONTNEED) } != 0 {
            return Err(io::Error::last_os_error());
        }
    }
    Ok(())
}

/// Parses a line of proc(5)'s `maps`: range, permissions, offset, device, inode, path. Constants further back have been
/// relocated; this change must be kept, so they are excluded.
fn forgettable(line: &str, program: &str) -> Option<(usize, usize)> {
    let mut words = line.split_whitespace();
    let (range, rights, offset) = (words.next()?, words.next()?, words.next()?);
    let is_own = words.nth(2)? == program;
    let at_head = usize::from_str_radix(offset, 16).ok()? == 0;
    let (start, end) = range.split_once('-')?;
    let range = (usize::from_str_radix(start, 16).ok()?, usize::from_str_radix(end, 16).ok()?);
    (is_own && (rights == CODE || (rights == CONSTANTS && at_head))).then_some(range)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_was_changed_in_memory_stays() {
        let line = |rest: &str| format!("1000-3000 {rest}");
        let take = |rest: &str| forgettable(&line(rest), "/bin/x");
        assert_eq!(take("r-xp 00002000 fe:00 12   /bin/x"), Some((0x1000, 0x3000)));
        assert_eq!(take("r--p 00000000 fe:00 12   /bin/x"), Some((0x1000, 0x3000)));
        for other in ["r--p 00005000 fe:00 12 /bin/x", "rw-p 00000000 fe:00 12 /bin/x", "r-xp 00000000 fe:00 12 /bin/y"]
        {
            assert_eq!(take(other), None, "{other}");
        }
        assert_eq!(take("rw-p 00000000 00:00 0"), None);
    }

    #[test]
    fn the_program_continues() {
        forget_start().unwrap();
        assert_eq!(format!("{}", 6 * 7), "42");
    }
}
