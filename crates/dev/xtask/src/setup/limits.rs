//! Raises limits of the kernel while tests run, and restores them afterwards.

use std::io::Read as _;
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::{Child, Stdio};

use anyhow::{Context as _, Result};

use crate::out::say;
use crate::shell::command;
use crate::test::Area;

/// What many nodes with systemd need at least.
const LIMITS: [(&str, u64); 2] =
    [("/proc/sys/fs/inotify/max_user_instances", 8192), ("/proc/sys/fs/inotify/max_user_watches", 524_288)];

/// Keeps the value `$2` in the file `$1` until its input closes, which also happens when this program is killed. A value that
/// somebody else has written meanwhile stays.
const HOLD: &str = r#"trap '' HUP INT TERM PIPE
old=$(cat "$1") && echo "$2" >"$1" || exit
echo; read -r _
[ "$(cat "$1")" != "$2" ] || echo "$old" >"$1""#;

/// Restores the limits when it is dropped.
#[must_use]
pub struct RaisedLimits(Vec<Child>);

impl RaisedLimits {
    /// Leaves limits as they are if this user may not change them.
    pub fn raise() -> Result<Self> {
        let holders = LIMITS.iter().filter_map(|(path, least)| hold(Path::new(path), *least).transpose());
        holders.collect::<Result<_>>().map(Self)
    }

    pub(crate) fn for_areas(areas: &[Area]) -> Result<Option<Self>> {
        areas.iter().any(|area| matches!(area, Area::Nodes | Area::Hosts)).then(Self::raise).transpose()
    }
}

impl Drop for RaisedLimits {
    fn drop(&mut self) {
        for holder in &mut self.0 {
            // Waiting closes its input.
            if !holder.wait().is_ok_and(|status| status.success()) {
                say("warning: a limit in /proc/sys/fs/inotify was not restored");
            }
        }
    }
}

fn hold(path: &Path, least: u64) -> Result<Option<Child>> {
    let is_writable = fs_err::OpenOptions::new().write(true).open(path).is_ok();
    if !is_writable || fs_err::read_to_string(path)?.trim().parse::<u64>()? >= least {
        return Ok(None);
    }
    say(&format!("{} is raised to {least} until this run ends", path.display()));
    let mut shell = command("sh", &["-c", HOLD, "sh"]);
    shell.arg(path).arg(least.to_string()).stdin(Stdio::piped()).stdout(Stdio::piped()).process_group(0);
    let mut holder = shell.spawn().context("cannot start sh")?;
    let confirmed = holder.stdout.take().context("stdout was piped")?.read_exact(&mut [0]);
    confirmed.with_context(|| format!("cannot raise {}", path.display()))?;
    Ok(Some(holder))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_limit_is_only_raised_and_then_restored() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let value = || fs_err::read_to_string(file.path()).unwrap();
        fs_err::write(file.path(), "128\n").unwrap();
        assert!(hold(file.path(), 100).unwrap().is_none());
        let raised = RaisedLimits(Vec::from_iter(hold(file.path(), 500).unwrap()));
        assert_eq!(value(), "500\n");
        drop(raised);
        assert_eq!(value(), "128\n");
    }
}
