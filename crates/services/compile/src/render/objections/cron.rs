//! Finds files that cron would ignore without a word. Only Debian's cron(8) and run-parts(8) restrict their names;
//! cronie also reads names with dots.

use std::path::Path;

/// Each file in it is a table of jobs.
const TABLES: &str = "/etc/cron.d";
const SYSTEM_TABLE: &str = "/etc/crontab";
const TABLES_OF_USERS: &str = "/var/spool/cron";
/// Each file in these is a program.
const PROGRAMS: [&str; 5] =
    ["/etc/cron.hourly", "/etc/cron.daily", "/etc/cron.weekly", "/etc/cron.monthly", "/etc/cron.yearly"];
const WRITABLE_BY_OTHERS: u32 = 0o022;
const EXECUTABLE: u32 = 0o111;

/// What is known of a file.
#[derive(Default)]
pub(super) struct File<'a> {
    pub(super) path: &'a str,
    pub(super) content: Option<&'a [u8]>,
    pub(super) mode: Option<u32>,
    /// `USER` or `USER:GROUP`; empty for root.
    pub(super) owner: &'a str,
    /// Whether its node has Debian's cron.
    pub(super) uses_apt: bool,
}

/// Whether cron may read something at or below this path.
pub(super) fn may_read(path: &str) -> bool {
    path == "/etc" || path.starts_with("/etc/cron")
}

/// What is wrong with the file, and the remedy.
pub(super) fn mistake(file: &File<'_>) -> Option<(&'static str, &'static str)> {
    let (folder, name) = file.path.rsplit_once('/')?;
    // Hidden files are meant to be ignored.
    if name.starts_with('.') {
        return None;
    }
    let is_program = PROGRAMS.contains(&folder);
    let has_plain_name = name.chars().all(|c| c.is_ascii_alphanumeric() || "-_".contains(c));
    if file.uses_apt && (is_program || folder == TABLES) && !has_plain_name {
        return Some((
            "has an error in its name, so the cron of Debian and Ubuntu would ignore it",
            "use only letters, digits, dashes and underscores, and no dot",
        ));
    }

    if is_program {
        let is_ignored = file.mode.is_some_and(|mode| mode & EXECUTABLE == 0);
        is_ignored.then_some(("is not executable, so cron would ignore it", "add `mode: \"0755\"`"))
    } else if folder == TABLES || file.path == SYSTEM_TABLE {
        mistake_of_system_table(file).or_else(|| lacks_line_break(file.content?))
    } else if Path::new(folder).starts_with(TABLES_OF_USERS) {
        lacks_line_break(file.content?)
    } else {
        None
    }
}

fn mistake_of_system_table(file: &File<'_>) -> Option<(&'static str, &'static str)> {
    if !matches!(file.owner.split(':').next(), Some("" | "root" | "0")) {
        return Some(("does not belong to root, so cron would ignore it", "remove `owner`; each job names its user"));
    }
    if file.mode.is_some_and(|mode| mode & WRITABLE_BY_OTHERS != 0) {
        return Some(("is writable by other accounts, so cron would ignore it", "write `mode: \"0644\"`"));
    }
    String::from_utf8_lossy(file.content?).lines().any(lacks_user).then_some((
        "has a job without a user, so cron would ignore the file",
        "write the user between the time and the command, as in `0 3 * * * root /usr/local/bin/backup`",
    ))
}

/// Whether the line is a job, and has a path or nothing but a command in the place of its user.
fn lacks_user(line: &str) -> bool {
    let time_fields = match line.trim_start().chars().next() {
        Some('@') => 1,
        Some('*' | '0'..='9') => 5,
        _ => return false,
    };
    let mut rest = line.split_whitespace().skip(time_fields);
    rest.next().is_some_and(|user| user.starts_with('/') || rest.next().is_none())
}

fn lacks_line_break(content: &[u8]) -> Option<(&'static str, &'static str)> {
    let last = content.rsplit(|byte| *byte == b'\n').next()?.trim_ascii();
    (!last.is_empty() && !last.starts_with(b"#")).then_some((
        "has an error for which cron would ignore it: no final line break",
        "end the text with `\\n`, or write it as a block with `|`",
    ))
}
