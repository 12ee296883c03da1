//! Replaces the process that removes expired clusters if it is of an earlier release, which a converted state locks out.

use std::io;

use muster_app::paths::Paths;
use muster_types::natural_order;

use crate::store::reaper;

/// The old process would end at its next check, and nothing would remove the clusters that expire.
pub(super) fn replace(paths: &Paths) -> io::Result<()> {
    if reaper::lock_file(paths).exists() { reaper::ensure(paths) } else { Ok(()) }
}

/// Another computer may have converted a shared state, so this is checked whenever the process is needed.
pub(crate) fn stop_if_earlier(paths: &Paths) -> io::Result<()> {
    let is_earlier = |version: &String| natural_order(version, env!("CARGO_PKG_VERSION")).is_lt();
    match reaper::holder(paths)? {
        Some(running) if running.version.as_ref().is_none_or(is_earlier) => reaper::stop(paths, &running),
        _ => Ok(()),
    }
}
