//! Shrinks the file of the documents after much of it was deleted.

use rusqlite::Connection;

/// Up to 1 MiB stays free in the file.
const FREE_PAGES_MAX: i64 = 256;
/// A file is made able to shrink when it has passed 2 MiB. That rewrites it, which takes a moment for up to 64 MiB.
const SMALL_PAGES_MAX: i64 = 512;
const REWRITTEN_PAGES_MAX: i64 = 16 * 1024;

pub(crate) fn release_free_pages(file: &Connection) -> rusqlite::Result<()> {
    let number = |pragma| file.pragma_query_value(None, pragma, |row| row.get::<_, i64>(0));
    let (pages, free) = (number("page_count")?, number("freelist_count")?);
    if number("auto_vacuum")? == 0 {
        if pages <= SMALL_PAGES_MAX || pages - free > REWRITTEN_PAGES_MAX {
            return Ok(());
        }
        // The temporary copy has the keys, so it stays in memory.
        file.execute_batch("PRAGMA temp_store = MEMORY; PRAGMA auto_vacuum = INCREMENTAL; VACUUM")?;
    } else if free > FREE_PAGES_MAX {
        let mut statement = file.prepare("PRAGMA incremental_vacuum")?;
        let mut rows = statement.query(())?;
        // Each step releases a page.
        while rows.next()?.is_some() {}
    } else {
        return Ok(());
    }
    // The file gets its new length from the log. This waits for no reader.
    file.query_row("PRAGMA wal_checkpoint(PASSIVE)", (), |_| Ok(()))
}

#[cfg(test)]
mod tests {
    use muster_store::{COPIED_CONTENT, Write};

    use crate::{DOCUMENTS_FILE, documents};

    #[test]
    fn the_file_shrinks_when_content_is_deleted_and_a_scan_sees_the_rest() {
        let state = tempfile::tempdir().unwrap();
        let all = documents(state.path());
        let content = all.cluster(&"demo".parse().unwrap()).at(COPIED_CONTENT);
        all.put("key", "kept").unwrap();
        for number in 0..12 {
            content.commit(vec![Write::put(number.to_string(), vec![7_u8; 1 << 20])]).unwrap();
        }
        let size = || fs_err::metadata(state.path().join(DOCUMENTS_FILE)).unwrap().len();
        assert!(size() > 2 << 20);

        content.clear().unwrap();
        assert!(size() < 1 << 20, "{}", size());
        let mut names = Vec::new();
        let mut note = |found: muster_store::StoredDocument| {
            names.push(found.name);
            Ok(())
        };
        all.scan(&mut note).unwrap();
        assert_eq!(names, ["key"]);
    }
}
