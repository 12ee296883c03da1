//! Ends a program together with all processes that it has started.

use std::collections::BTreeSet;
use std::io;
use std::os::fd::AsFd as _;
use std::time::Duration;

use muster_stdx::Backoff;
use muster_sys::process::{LiveProcess, signal_pidfd, start_ticks};
use tokio::time::Instant;

/// Time that programs have to end after SIGTERM.
const GRACE: Duration = Duration::from_secs(3);
/// Time that the kernel has to end them after SIGKILL; a process that remains is stuck in the kernel.
pub(crate) const KILL_WAIT: Duration = Duration::from_secs(1);
const POLL_FIRST: Duration = Duration::from_millis(5);
const POLL_LONGEST: Duration = Duration::from_millis(250);

/// A process; the start time distinguishes it from a later one with the same id.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Id {
    number: u32,
    start_ticks: u64,
}

#[derive(Debug, Clone, Copy)]
struct Entry {
    id: Id,
    parent: u32,
    session: u32,
}

/// Background processes in a shell's session from before its current command; they continue when that command is ended.
#[derive(Debug, Clone, Default)]
pub struct Background(BTreeSet<Id>);

impl Background {
    /// Must be called while the shell itself is waiting.
    pub fn of(shell: u32) -> Self {
        let others = |entry: &Entry| entry.session == shell && entry.id.number != shell;
        Self(table().into_iter().filter(others).map(|entry| entry.id).collect())
    }
}

/// Sends SIGTERM to the leader of a session and all processes that it started, and after a while SIGKILL. Processes in
/// `background` and their children are not affected.
pub async fn end(leader: u32, background: &Background) {
    let mut found = Found::new(leader, background);
    // A stopped process would not handle SIGTERM without SIGCONT.
    if !found.signal_until_gone(&[libc::SIGTERM, libc::SIGCONT], GRACE).await {
        found.signal_until_gone(&[libc::SIGKILL], KILL_WAIT).await;
    }
}

/// Kills a process and all that it has started, and waits at most this long for their end.
pub(crate) async fn kill(leader: u32, limit: Duration) {
    Found::new(leader, &Background::default()).signal_until_gone(&[libc::SIGKILL], limit).await;
}

/// The same for a caller that cannot wait.
pub(crate) fn kill_now(leader: u32) {
    for id in Found::new(leader, &Background::default()).alive(&table()) {
        signal(id, libc::SIGKILL);
    }
}

struct Found {
    leader: u32,
    signalled: BTreeSet<Id>,
    spared: BTreeSet<Id>,
}

impl Found {
    fn new(leader: u32, background: &Background) -> Self {
        Self { leader, signalled: BTreeSet::new(), spared: background.0.clone() }
    }

    /// Each process gets the signals once. Returns whether all have ended within the limit.
    async fn signal_until_gone(&mut self, signals: &[i32], limit: Duration) -> bool {
        let begun = Instant::now();
        let mut reached = BTreeSet::new();
        let mut backoff = Backoff::new(POLL_FIRST, POLL_LONGEST);
        loop {
            let alive = self.alive(&table());
            if alive.is_empty() {
                return true;
            }
            for id in alive.into_iter().filter(|id| reached.insert(*id)) {
                self.signalled.insert(id);
                for number in signals {
                    signal(id, *number);
                }
            }
            if begun.elapsed() > limit {
                return false;
            }
            // There is no event when a process ends that is not a child process.
            backoff.wait().await;
        }
    }

    /// The leader comes first: a shell that outlives its command would start the next one.
    fn alive(&mut self, table: &[Entry]) -> Vec<Id> {
        let mut ours: BTreeSet<Id> = BTreeSet::new();
        loop {
            let before = (ours.len(), self.spared.len());
            for entry in table {
                let is_child_of = |of: &BTreeSet<Id>| of.iter().any(|id| id.number == entry.parent);
                if self.spared.contains(&entry.id) || ours.contains(&entry.id) {
                    continue;
                }
                let is_in_session = entry.id.number == self.leader || entry.session == self.leader;
                if entry.id.number != self.leader && is_child_of(&self.spared) {
                    self.spared.insert(entry.id);
                } else if is_in_session || self.signalled.contains(&entry.id) || is_child_of(&ours) {
                    ours.insert(entry.id);
                }
            }
            if before == (ours.len(), self.spared.len()) {
                break;
            }
        }
        let mut ours: Vec<Id> = ours.into_iter().collect();
        ours.sort_by_key(|id| id.number != self.leader);
        ours
    }
}

/// All running processes, without zombies.
fn table() -> Vec<Entry> {
    let entry = |LiveProcess { pid, parent, session, start_ticks, .. }| Entry {
        id: Id { number: pid, start_ticks },
        parent,
        session,
    };
    LiveProcess::all().unwrap_or_default().into_iter().map(entry).collect()
}

/// The opened folder in /proc always refers to the same process, even if its id is reused.
fn signal(id: Id, signal: i32) {
    let sent = || -> io::Result<()> {
        let folder = fs_err::File::open(format!("/proc/{}", id.number))?;
        if start_ticks(id.number)? == id.start_ticks {
            signal_pidfd(folder.as_fd(), signal)?;
        }
        Ok(())
    };
    if let Err(error) = sent() {
        tracing::debug!(process = id.number, signal, %error, "cannot signal a process");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entry(number: u32, parent: u32, session: u32) -> Entry {
        Entry { id: Id { number, start_ticks: 7 }, parent, session }
    }

    #[test]
    fn what_came_of_a_command_is_found_and_what_was_there_before_is_not() {
        let before = entry(11, 10, 10);
        let mut found = Found { leader: 10, signalled: BTreeSet::new(), spared: BTreeSet::from([before.id]) };
        let table = [
            entry(14, 13, 13), // a child of one that has a session of its own
            entry(13, 10, 13),
            entry(12, 10, 10),
            entry(10, 1, 10),
            entry(15, 11, 10), // a child of the background job
            before,
            entry(20, 1, 20),
        ];
        let numbers = |ids: Vec<Id>| ids.iter().map(|id| id.number).collect::<Vec<_>>();
        assert_eq!(numbers(found.alive(&table)), [10, 12, 13, 14]);
        // Their parent is gone, but they are still known.
        found.signalled.extend(table[..2].iter().map(|entry| entry.id));
        assert_eq!(numbers(found.alive(&[entry(14, 1, 13), before])), [14]);
    }
}
