//! Identifies and signals processes safely: a process id may have been reused for another process.

use std::ffi::CStr;
use std::io;
use std::os::fd::{AsRawFd as _, BorrowedFd};
use std::time::Duration;

use nix::errno::Errno;
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use nix::unistd::Pid;

use crate::session::End;

/// The id of the machine's current boot.
pub fn boot_id() -> io::Result<String> {
    Ok(fs_err::read_to_string("/proc/sys/kernel/random/boot_id")?.trim().to_owned())
}

/// Identifies the processes whose ids this process can look up, within one boot.
pub fn pid_namespace() -> io::Result<String> {
    Ok(fs_err::read_link("/proc/self/ns/pid")?.to_string_lossy().into_owned())
}

/// A process that has not ended, as `/proc/PID/stat` describes it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LiveProcess {
    pub pid: u32,
    pub parent: u32,
    pub group: u32,
    pub session: u32,
    /// In clock ticks since boot.
    pub start_ticks: u64,
}

impl LiveProcess {
    /// An error if the process does not exist, or is a zombie.
    pub fn read(pid: u32) -> io::Result<Self> {
        let stat = fs_err::read(format!("/proc/{pid}/stat"))?;
        // The name, field 2 in proc(5), may contain any bytes, so fields are counted after its last bracket.
        let stat = String::from_utf8_lossy(&stat);
        let fields: Vec<&str> = stat.rsplit_once(')').map_or("", |(_, rest)| rest).split_whitespace().collect();
        let field = |number: usize| fields.get(number - 3).copied().unwrap_or_default();
        // The state is that of the main thread. The others may run on, or still hold the files and ports of a killed process.
        if matches!(field(3), "" | "Z" | "X") && matches!(field(20), "" | "0" | "1") {
            return Err(io::Error::new(io::ErrorKind::NotFound, format!("process {pid} has ended")));
        }
        let invalid = |_| io::Error::new(io::ErrorKind::InvalidData, format!("/proc/{pid}/stat cannot be read"));
        let id = |number: usize| field(number).parse().map_err(invalid);
        let start_ticks = field(22).parse().map_err(invalid)?;
        Ok(Self { pid, parent: id(4)?, group: id(5)?, session: id(6)?, start_ticks })
    }

    pub fn all() -> io::Result<Vec<Self>> {
        let mut all = Vec::new();
        for entry in fs_err::read_dir("/proc")? {
            let pid = entry?.file_name().to_str().and_then(|name| name.parse().ok());
            all.extend(pid.and_then(|pid| Self::read(pid).ok()));
        }
        Ok(all)
    }
}

/// The start time of a process, in clock ticks since boot; an error if it has ended.
pub fn start_ticks(pid: u32) -> io::Result<u64> {
    Ok(LiveProcess::read(pid)?.start_ticks)
}

/// Whether the process with this id and start time is alive. Zombies are not.
pub fn is_alive(pid: u32, ticks: u64) -> bool {
    start_ticks(pid).is_ok_and(|found| found == ticks)
}

/// Opens the mount namespace of the process that a pidfd refers to. `setns` accepts a pidfd itself only from Linux 5.8 on.
pub fn mount_namespace(pidfd: BorrowedFd<'_>) -> io::Result<fs_err::File> {
    let info = fs_err::read_to_string(format!("/proc/self/fdinfo/{}", pidfd.as_raw_fd()))?;
    let pid = info.lines().find_map(|line| line.strip_prefix("Pid:")).unwrap_or_default().trim();
    let namespace = fs_err::File::open(format!("/proc/{pid}/ns/mnt"))?;
    // If the process has ended meanwhile, its id may belong to another one.
    let mut ended = [PollFd::new(pidfd, PollFlags::POLLIN)];
    if poll(&mut ended, PollTimeout::ZERO)? > 0 {
        return Err(Errno::ESRCH.into());
    }
    Ok(namespace)
}

/// Kills the process that a pidfd refers to.
pub fn kill_pidfd(pidfd: BorrowedFd<'_>) -> io::Result<()> {
    signal_pidfd(pidfd, libc::SIGKILL)
}

/// Sends a signal to the process that a pidfd refers to; no other process can receive it. Does nothing if it has ended.
pub fn signal_pidfd(pidfd: BorrowedFd<'_>, signal: i32) -> io::Result<()> {
    let no_info = std::ptr::null::<libc::siginfo_t>();
    // SAFETY: a system call with a file that is borrowed for the call, and no pointer.
    let result = unsafe { libc::syscall(libc::SYS_pidfd_send_signal, pidfd.as_raw_fd(), signal, no_info, 0) };
    match Errno::result(result) {
        Ok(_) | Err(Errno::ESRCH) => Ok(()),
        Err(error) => Err(error.into()),
    }
}

/// Sets how many files this process and those that it starts may open; `None` for the highest allowed limit. Returns the
/// previous limit.
pub fn limit_open_files(wanted: Option<u64>) -> io::Result<u64> {
    let mut limit = libc::rlimit { rlim_cur: 0, rlim_max: 0 };
    // SAFETY: the kernel fills the structure, which outlives the call.
    if unsafe { libc::getrlimit(libc::RLIMIT_NOFILE, &raw mut limit) } != 0 {
        return Err(io::Error::last_os_error());
    }
    let before = limit.rlim_cur;
    limit.rlim_cur = wanted.unwrap_or(limit.rlim_max).min(limit.rlim_max);
    // SAFETY: the kernel reads the structure, which outlives the call.
    if unsafe { libc::setrlimit(libc::RLIMIT_NOFILE, &raw const limit) } != 0 {
        return Err(io::Error::last_os_error());
    }
    Ok(before)
}

/// Sets the name that `ps`, `pgrep` and `pkill` show for this process, truncated to the space of its arguments. Call it while
/// there is a single thread; the arguments must not be read afterwards.
pub(crate) fn set_title(title: &CStr) -> io::Result<()> {
    nix::sys::prctl::set_name(title)?;
    let stat = fs_err::read_to_string("/proc/self/stat")?;
    // Fields 48 and 49 are the addresses of the arguments.
    let fields = stat.rsplit_once(')').map_or("", |(_, rest)| rest);
    let mut places = fields.split_whitespace().skip(45).map_while(|field| field.parse::<usize>().ok());
    let (Some(start), Some(end)) = (places.next(), places.next()) else {
        return Err(io::ErrorKind::InvalidData.into());
    };
    // The last byte stays zero; otherwise the kernel reads beyond it.
    let letters = title.to_bytes().iter().copied().take((end - start).saturating_sub(1)).chain(std::iter::repeat(0));
    for (place, letter) in (start..end).zip(letters) {
        // SAFETY: the kernel put the arguments there, in writable memory, and by the contract nothing reads them.
        unsafe { std::ptr::with_exposed_provenance_mut::<u8>(place).write_volatile(letter) };
    }
    Ok(())
}

/// Resources used by a process that has ended, and by those of its children that it waited for.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Usage {
    pub cpu: Duration,
    /// Peak memory of the largest of these processes.
    pub memory_bytes_max: u64,
}

/// Waits for the end of a child and reaps it.
pub fn reap(child: Pid) -> io::Result<(End, Usage)> {
    let mut status = 0;
    // SAFETY: rusage is plain old data; zero is a valid value for each field.
    let mut usage: libc::rusage = unsafe { std::mem::zeroed() };
    // SAFETY: both pointers outlive the call.
    while unsafe { libc::wait4(child.as_raw(), &raw mut status, 0, &raw mut usage) } < 0 {
        let error = io::Error::last_os_error();
        if error.kind() != io::ErrorKind::Interrupted {
            return Err(error);
        }
    }
    let end = if libc::WIFEXITED(status) {
        End::Code(libc::WEXITSTATUS(status))
    } else {
        End::Signal(libc::WTERMSIG(status))
    };
    let time = |time: libc::timeval| {
        let seconds = Duration::from_secs(time.tv_sec.try_into().unwrap_or_default());
        seconds + Duration::from_micros(time.tv_usec.try_into().unwrap_or_default())
    };
    let memory_bytes_max = u64::try_from(usage.ru_maxrss).unwrap_or_default() * 1024;
    Ok((end, Usage { cpu: time(usage.ru_utime) + time(usage.ru_stime), memory_bytes_max }))
}

/// Ends this process like an unhandled interrupt, so that a shell sees exit code 130.
pub fn end_by_interrupt() -> ! {
    // SAFETY: the default action needs no handler; the signal ends the process, or `_exit` does if it is blocked.
    unsafe {
        libc::signal(libc::SIGINT, libc::SIG_DFL);
        libc::raise(libc::SIGINT);
        libc::_exit(130)
    }
}

#[cfg(test)]
mod tests {
    use std::io::Read as _;
    use std::os::fd::AsFd as _;
    use std::process::{Child, Command, Stdio};

    use super::*;

    #[test]
    fn this_process_is_alive_and_its_twin_is_not() {
        let pid = std::process::id();
        let ticks = start_ticks(pid).unwrap();
        assert!(is_alive(pid, ticks));
        assert!(!is_alive(pid, ticks + 1));
        assert_eq!(boot_id().unwrap().len(), 36);
    }

    /// Runs a Python program that prints a line when it is ready, and ends with its input.
    fn python(program: &str) -> Child {
        let program = format!("import ctypes, sys, threading\nlibc = ctypes.CDLL(None)\n{program}");
        let mut command = Command::new("python3");
        let mut child = command.args(["-uc", &program]).stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
        child.stdout.as_mut().unwrap().read_exact(&mut [0]).unwrap();
        child
    }

    #[test]
    fn a_process_is_alive_until_its_last_thread_has_ended() {
        let exit = libc::SYS_exit;
        let mut child = python(&format!(
            "def rest():\n    while ') Z ' not in open('/proc/self/stat').read(): pass\n    print(); sys.stdin.read()\n\
             threading.Thread(target=rest).start()\nlibc.syscall({exit}, 0)"
        ));
        let process = LiveProcess::read(child.id()).unwrap();
        assert!(is_alive(child.id(), process.start_ticks));
        assert!(LiveProcess::all().unwrap().contains(&process));
        let pidfd = crate::session::pidfd_open(child.id()).unwrap();
        child.kill().unwrap();
        assert_eq!(poll(&mut [PollFd::new(pidfd.as_fd(), PollFlags::POLLIN)], PollTimeout::NONE), Ok(1));
        assert_eq!(LiveProcess::read(child.id()).unwrap_err().kind(), io::ErrorKind::NotFound);
        child.wait().unwrap();
    }

    /// The kernel cuts names after 15 bytes, also within a letter.
    #[test]
    fn the_name_of_a_process_may_have_any_bytes() {
        let mut child =
            python(&format!("libc.prctl({}, b'a) Z 1 \\xc3'); print(); sys.stdin.read()", libc::PR_SET_NAME));
        assert_eq!(LiveProcess::read(child.id()).unwrap().parent, std::process::id());
        child.wait().unwrap();
    }

    #[test]
    fn a_process_can_be_killed_twice() {
        let mut child = Command::new("sleep").arg("600").spawn().unwrap();
        let folder = fs_err::File::open(format!("/proc/{}", child.id())).unwrap();
        let pidfd = folder.file().as_fd();
        kill_pidfd(pidfd).unwrap();
        assert!(!child.wait().unwrap().success());
        kill_pidfd(pidfd).unwrap();
    }
}
