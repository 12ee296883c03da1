//! Finds out-of-memory kills in the kernel log.

use std::io::{self, Read as _};

use fs_err::os::unix::fs::OpenOptionsExt as _;

/// Largest record; the kernel's own are shorter.
const RECORD_BYTES_MAX: usize = 8192;

/// The name of the process of a cgroup that the kernel killed last because memory ran out. `None` if the log does not
/// contain it, or this user may not read the log.
pub fn last_killed_for_memory(cgroup: &str) -> Option<String> {
    let mut log = fs_err::OpenOptions::new().read(true).custom_flags(libc::O_NONBLOCK).open("/dev/kmsg").ok()?;
    let mut record = [0; RECORD_BYTES_MAX];
    let mut last = None;
    loop {
        match log.read(&mut record) {
            Ok(0) => return last,
            Ok(length) => last = killed(&String::from_utf8_lossy(&record[..length]), cgroup).or(last),
            // Older records have been overwritten meanwhile.
            Err(error) if error.raw_os_error() == Some(libc::EPIPE) => {}
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(_) => return last,
        }
    }
}

/// `…;oom-kill:constraint=CONSTRAINT_MEMCG,…,task_memcg=/muster/demo/web-1,task=tail,pid=12,uid=0`
fn killed(record: &str, cgroup: &str) -> Option<String> {
    let (_, reported) = record.lines().next()?.split_once("oom-kill:")?;
    let (_, task) = reported.split_once(",task_memcg=")?;
    let (group, rest) = task.split_once(",task=")?;
    let is_it = group.split('/').any(|part| part == cgroup);
    is_it.then(|| rest.rsplit_once(",pid=").map_or(rest, |(name, _)| name).to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_process_of_a_cgroup_is_found_in_a_record() {
        let record = "6,339,5140900,-;oom-kill:constraint=CONSTRAINT_MEMCG,nodemask=(null),cpuset=/,mems_allowed=0,\
                      oom_memcg=/muster/demo-1/web-1-ab,task_memcg=/muster/demo-1/web-1-ab/system.slice,task=my,app,pid=7,uid=0\n";
        assert_eq!(killed(record, "web-1-ab").as_deref(), Some("my,app"));
        assert_eq!(killed(record, "web-1-a"), None);
        assert_eq!(killed("6,1,1,-;eth0: link up", "web-1-ab"), None);
    }
}
