//! Names the lab with hosts, and what its tests share.

use std::time::Duration;

pub(crate) use muster_testkit::assert_says;
pub(crate) use muster_testkit::lab::hosts::GO_OFFLINE;
use muster_testkit::lab::hosts::Hosts;

pub(crate) type Lab = muster_testkit::Lab<Hosts>;

pub(crate) const PATIENCE: Duration = Duration::from_mins(4);
/// Prints everything of Muster's on a host.
/// `/run/muster-disk` belongs to the sandbox nodes that some tests use as hosts.
pub(crate) const TRACES: &str = "ls -d /var/lib/muster* /usr/local/lib/muster /run/muster-* /etc/systemd/system/muster* \
                                 2>/dev/null | grep -vx /run/muster-disk; pgrep -r R,S,D -a muster; true";
