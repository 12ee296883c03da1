//! Adds drain and resume hooks to nodes that run queued tasks, so that a worker finishes its tasks before its node is removed.

use std::time::Duration;

use muster_doc::{Span, Tree};
use muster_recipe::{HookKind, HookSpec};

/// As long as batch systems usually give jobs to finish. After that, the user has to decide.
const DRAIN: Duration = Duration::from_hours(1);
const RESUME: Duration = Duration::from_mins(1);

/// The agent starts no worker while the file `worker.off` exists, and writes the process id of the running worker to
/// `worker.pid`. The command may be repeated: a second signal does not stop tasks.
const LEAVE: &str = "mkdir -p -m 700 /run/muster && touch /run/muster/worker.off
pid=$(cat /run/muster/worker.pid 2>/dev/null) && kill -USR1 \"$pid\" 2>/dev/null || exit 0
echo 'waiting for the tasks that run on it'
while grep -qs worker \"/proc/$pid/cmdline\"; do sleep 0.2; done";
const STAY: &str = "rm -f /run/muster/worker.off";

/// They run after the hooks of the node's recipes.
pub(super) fn hooks(span: Span) -> [(HookKind, HookSpec); 2] {
    let hook = |command, timeout| HookSpec { on: None, each: false, command: Tree::text(command, span), timeout };
    [(HookKind::Drain, hook(LEAVE, DRAIN)), (HookKind::Resume, hook(STAY, RESUME))]
}
