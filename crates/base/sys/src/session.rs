//! Starts programs in new sessions, and signals process groups.

use std::collections::BTreeSet;
use std::ffi::CString;
use std::io::{self, Read as _, Write as _};
use std::os::fd::{AsRawFd as _, BorrowedFd, FromRawFd as _, OwnedFd, RawFd};
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command};
use std::sync::LazyLock;

use nix::unistd::Pid;

use crate::process::LiveProcess;

/// Highest signal number on Linux.
const SIGNAL_MAX: i32 = 64;
/// Size of the kernel's own signal set.
const SIGSET_BYTES: usize = 8;

/// The user that a program runs as.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UserIds {
    pub uid: u32,
    pub gid: u32,
    /// Supplementary groups.
    pub groups: Vec<u32>,
}

/// Prepares the child before the program starts: default signals, umask 022, no open files except 0, 1 and 2, a new session,
/// no protection from the OOM killer, and the settings below.
#[derive(Debug, Clone, Default)]
pub struct Session {
    /// File 0 is a terminal; it becomes the controlling terminal of the session.
    pub controlling_terminal: bool,
    pub user: Option<UserIds>,
    /// The working directory, entered as that user.
    pub folder: Option<PathBuf>,
}

/// A started program; its process id is also the id of its session and process group.
#[derive(Debug)]
pub struct SessionChild {
    pub child: Child,
    /// Becomes readable when the process has ended.
    pub pidfd: OwnedFd,
}

/// The step that failed before the program started.
#[derive(Debug, thiserror::Error)]
pub enum SessionError {
    #[error("cannot prepare a process")]
    Prepare(#[source] io::Error),
    #[error("cannot create a session")]
    Session(#[source] io::Error),
    #[error("cannot switch to the user")]
    User(#[source] io::Error),
    #[error("cannot enter the working directory")]
    Folder(#[source] io::Error),
    #[error("cannot execute the program")]
    Program(#[source] io::Error),
    #[error("cannot watch the process")]
    Watch(#[source] io::Error),
}

/// Explains why a program could not be executed, for the user who wanted to run it.
pub fn why_not_executed(error: &io::Error, program: &str) -> String {
    let is_path = program.contains('/');
    match error.raw_os_error() {
        Some(libc::ENOENT) if is_path && Path::new(program).exists() => {
            format!("`{program}` exists, but the interpreter in its first line does not")
        }
        Some(libc::ENOENT | libc::ENOTDIR) if is_path => format!("`{program}` does not exist on this node"),
        Some(libc::ENOENT | libc::ENOTDIR) => format!("`{program}` was not found in PATH on this node"),
        _ => format!("`{program}` cannot be executed: {error}"),
    }
}

#[derive(Debug, Clone, Copy)]
#[repr(u8)]
pub(crate) enum Stage {
    Session = 1,
    User = 2,
    Folder = 3,
}

impl Session {
    /// Starts the program. Takes the command by value, so that its copies of pipes and terminals are closed when this returns.
    pub fn spawn(self, mut command: Command) -> Result<SessionChild, SessionError> {
        let (mut reader, writer) = io::pipe().map_err(SessionError::Prepare)?;
        let steps = Steps::new(self).map_err(SessionError::Prepare)?;
        let prepared = Prepared { steps, stage: writer.into() };
        // SAFETY: `run` makes only async-signal-safe calls, on values that were created before the fork.
        unsafe { command.pre_exec(move || prepared.run()) };
        let spawned = command.spawn();
        drop(command);
        let mut child = spawned.map_err(|error| {
            let mut stage = [0];
            // No data means that the program itself could not be executed, or that the fork failed.
            match reader.read(&mut stage) {
                Ok(1) if stage[0] == Stage::Session as u8 => SessionError::Session(error),
                Ok(1) if stage[0] == Stage::User as u8 => SessionError::User(error),
                Ok(1) if stage[0] == Stage::Folder as u8 => SessionError::Folder(error),
                _ => SessionError::Program(error),
            }
        })?;
        match pidfd_open(child.id()) {
            Ok(pidfd) => Ok(SessionChild { child, pidfd }),
            Err(error) => {
                // It ends by SIGKILL, so the wait is short. Report the first error.
                child.kill().and_then(|()| child.wait()).ok();
                Err(SessionError::Watch(error))
            }
        }
    }
}

/// The child writes a line with its process id before its program starts, so the reader learns the id even if this process dies.
pub fn announce_id(command: &mut Command, mut pipe: io::PipeWriter) {
    let announce = move || {
        let mut line = io::Cursor::new([0; 16]);
        writeln!(line, "{}", std::process::id())?;
        let length = line.get_ref().iter().take_while(|byte| **byte != 0).count();
        pipe.write_all(&line.get_ref()[..length])
    };
    // SAFETY: it formats on the stack, and makes only async-signal-safe calls.
    unsafe { command.pre_exec(announce) };
}

/// Everything that the child needs between fork and exec. The child may not allocate, since another thread may have held
/// the allocator's lock.
struct Prepared {
    steps: Steps,
    /// Reports to the parent which stage failed.
    stage: OwnedFd,
}

impl Prepared {
    fn run(&self) -> io::Result<()> {
        self.steps.run().map_err(|(stage, error)| {
            let byte = stage as u8;
            // SAFETY: the pointer outlives the call. If the write fails, only the error is reported.
            unsafe { libc::write(self.stage.as_raw_fd(), (&raw const byte).cast(), 1) };
            error
        })
    }
}

/// What a child does before it executes its program, prepared by the parent: only async-signal-safe calls, no allocation.
#[derive(Debug)]
pub(crate) struct Steps {
    controlling_terminal: bool,
    user: Option<UserIds>,
    folder: Option<CString>,
    /// Whether the parent is protected from the OOM killer.
    is_protected: bool,
}

impl Steps {
    pub(crate) fn new(session: Session) -> io::Result<Self> {
        static IS_PROTECTED: LazyLock<bool> =
            LazyLock::new(|| fs_err::read("/proc/self/oom_score_adj").is_ok_and(|score| score.starts_with(b"-")));
        let folder = session.folder.map(|folder| CString::new(folder.as_os_str().as_bytes())).transpose()?;
        let Session { controlling_terminal, user, .. } = session;
        Ok(Self { controlling_terminal, user, folder, is_protected: *IS_PROTECTED })
    }

    pub(crate) fn run(&self) -> Result<(), (Stage, io::Error)> {
        self.make_session().map_err(|error| (Stage::Session, error))?;
        self.become_user().map_err(|error| (Stage::User, error))?;
        self.enter_folder().map_err(|error| (Stage::Folder, error))
    }

    fn make_session(&self) -> io::Result<()> {
        crate::limits::restore_open_files()?;
        if self.is_protected {
            drop_oom_protection();
        }
        // SAFETY: async-signal-safe system calls with plain numbers.
        unsafe {
            // Ignored signals are inherited, so all are reset to their default. This calls the kernel directly, since the C
            // library hides two of them; a sigaction of zeros is the default. Two signals cannot be set and need not be.
            let default = [0u64; 4];
            for signal in 1..=SIGNAL_MAX {
                libc::syscall(libc::SYS_rt_sigaction, signal, default.as_ptr(), 0, SIGSET_BYTES);
            }
            libc::umask(0o022);
            // Needs Linux 5.11. A second safeguard: our own files are close-on-exec from the start.
            libc::syscall(libc::SYS_close_range, 3, u32::MAX, libc::CLOSE_RANGE_CLOEXEC);
            check(libc::setsid())?;
            if self.controlling_terminal {
                check(libc::ioctl(0, libc::TIOCSCTTY, 0))?;
            }
        }
        Ok(())
    }

    fn become_user(&self) -> io::Result<()> {
        let Some(user) = &self.user else { return Ok(()) };
        // SAFETY: the groups outlive the call. This calls the kernel directly: the C library would look for this process's
        // other threads, which are the parent's where memory is shared.
        unsafe {
            check_call(libc::syscall(libc::SYS_setgroups, user.groups.len(), user.groups.as_ptr()))?;
            check_call(libc::syscall(libc::SYS_setgid, user.gid))?;
            check_call(libc::syscall(libc::SYS_setuid, user.uid))
        }
    }

    fn enter_folder(&self) -> io::Result<()> {
        let Some(folder) = &self.folder else { return Ok(()) };
        // SAFETY: the text outlives the call.
        check(unsafe { libc::chdir(folder.as_ptr()) })
    }
}

/// Otherwise the kernel would kill the machine's other programs when this one uses up the memory. Raising the score needs no
/// privilege, and the program also runs if it fails.
fn drop_oom_protection() {
    // SAFETY: async-signal-safe system calls with constant texts.
    unsafe {
        let file = libc::open(c"/proc/self/oom_score_adj".as_ptr(), libc::O_WRONLY | libc::O_CLOEXEC);
        if file >= 0 {
            libc::write(file, c"0".as_ptr().cast(), 1);
            libc::close(file);
        }
    }
}

fn check(result: libc::c_int) -> io::Result<()> {
    check_call(result.into())
}

fn check_call(result: libc::c_long) -> io::Result<()> {
    if result < 0 { Err(io::Error::last_os_error()) } else { Ok(()) }
}

/// A descriptor that becomes readable when the process has ended.
pub fn pidfd_open(pid: u32) -> io::Result<OwnedFd> {
    // SAFETY: a system call with plain numbers.
    let result = unsafe { libc::syscall(libc::SYS_pidfd_open, pid, 0) };
    let descriptor = RawFd::try_from(result).map_err(io::Error::other)?;
    if descriptor < 0 {
        return Err(io::Error::last_os_error());
    }
    // SAFETY: the kernel has just created this descriptor for us, and nothing else knows it.
    Ok(unsafe { OwnedFd::from_raw_fd(descriptor) })
}

/// A copy of a descriptor of the process that a pidfd refers to. It needs Linux 5.6, and the right to trace that process.
pub fn copy_descriptor(pidfd: BorrowedFd<'_>, descriptor: RawFd) -> io::Result<OwnedFd> {
    // SAFETY: a system call with a file that is borrowed for the call, and plain numbers.
    let result = unsafe { libc::syscall(libc::SYS_pidfd_getfd, pidfd.as_raw_fd(), descriptor, 0) };
    let copy = RawFd::try_from(result).map_err(io::Error::other)?;
    if copy < 0 {
        return Err(io::Error::last_os_error());
    }
    // SAFETY: the kernel has just created this descriptor for us, and nothing else knows it.
    Ok(unsafe { OwnedFd::from_raw_fd(copy) })
}

/// Sends a signal to every process of a group, real-time signals included.
pub fn signal_group(group: Pid, signal: i32) -> io::Result<()> {
    // 0 and 1 have special meanings: our own group, and all processes.
    if group.as_raw() <= 1 {
        return Err(io::Error::from(io::ErrorKind::InvalidInput));
    }
    // SAFETY: a system call with plain numbers.
    check(unsafe { libc::kill(-group.as_raw(), signal) })
}

/// Kills all processes of the group with this leader. The caller has not reaped the leader, whose id could be reused.
pub fn kill_group(leader: u32) -> io::Result<()> {
    signal_group(Pid::from_raw(leader.cast_signed()), libc::SIGKILL)
}

/// How a process ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum End {
    Code(i32),
    Signal(i32),
}

/// How a child of this process ended; `None` while it runs. The child stays a zombie, so that its id is not reused.
pub fn peek(child: Pid) -> io::Result<Option<End>> {
    // SAFETY: siginfo_t is plain old data; zero is a valid value for each field.
    let mut info: libc::siginfo_t = unsafe { std::mem::zeroed() };
    let flags = libc::WEXITED | libc::WNOHANG | libc::WNOWAIT;
    // SAFETY: the pointer outlives the call.
    check(unsafe { libc::waitid(libc::P_PID, child.as_raw().cast_unsigned(), &raw mut info, flags) })?;
    // SAFETY: waitid has filled in these two fields, or left zeros because the child runs.
    let (pid, status) = unsafe { (info.si_pid(), info.si_status()) };
    Ok((pid != 0).then_some(if info.si_code == libc::CLD_EXITED { End::Code(status) } else { End::Signal(status) }))
}

/// The process groups of a session that have a running process. Zombies do not count.
pub fn live_groups(session: Pid) -> io::Result<BTreeSet<Pid>> {
    let pid = |number: u32| Pid::from_raw(number.cast_signed());
    let members = LiveProcess::all()?.into_iter().filter(|process| pid(process.session) == session);
    Ok(members.map(|process| pid(process.group)).collect())
}

#[cfg(test)]
mod tests {
    use std::os::fd::AsFd as _;
    use std::os::unix::process::ExitStatusExt as _;
    use std::process::Stdio;

    use nix::poll::{PollFd, PollFlags, PollTimeout};

    use super::*;

    fn shell(script: &str) -> Command {
        let mut command = Command::new("/bin/sh");
        command.args(["-c", script]).stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
        command
    }

    fn group_of(child: &SessionChild) -> Pid {
        Pid::from_raw(i32::try_from(child.child.id()).unwrap())
    }

    fn wait_readable(pidfd: &OwnedFd) {
        let mut files = [PollFd::new(pidfd.as_fd(), PollFlags::POLLIN)];
        assert_eq!(nix::poll::poll(&mut files, PollTimeout::from(10_000u16)), Ok(1));
    }

    #[test]
    fn a_program_leads_its_session_and_its_group_can_be_ended() {
        let mut command = shell("echo; sleep 1000 & wait");
        command.stdout(Stdio::piped());
        let mut started = Session::default().spawn(command).unwrap();
        let group = group_of(&started);
        // Its first line shows that it is now running its own program.
        started.child.stdout.take().unwrap().read_exact(&mut [0]).unwrap();
        assert_eq!(nix::unistd::getpgid(Some(group)).unwrap(), group);
        assert_eq!(nix::unistd::getsid(Some(group)).unwrap(), group);
        assert_eq!(live_groups(group).unwrap(), BTreeSet::from([group]));
        assert_eq!(peek(group_of(&started)).unwrap(), None);
        kill_group(started.child.id()).unwrap();
        wait_readable(&started.pidfd);
        assert_eq!(peek(group_of(&started)).unwrap(), Some(End::Signal(libc::SIGKILL)));
        assert_eq!(started.child.wait().unwrap().signal(), Some(libc::SIGKILL));
    }

    #[test]
    fn an_end_can_be_seen_before_the_child_is_waited_for() {
        let mut started = Session::default().spawn(shell("exit 7")).unwrap();
        wait_readable(&started.pidfd);
        for _ in 0..2 {
            assert_eq!(peek(group_of(&started)).unwrap(), Some(End::Code(7)));
        }
        assert_eq!(live_groups(group_of(&started)).unwrap(), BTreeSet::new());
        assert_eq!(started.child.wait().unwrap().code(), Some(7));
    }

    #[test]
    fn a_user_has_the_groups_that_are_given_and_no_others() {
        assert!(nix::unistd::geteuid().is_root(), "cannot run here: only root can become another user");
        let mut command = shell("id -u; id -G");
        command.stdout(Stdio::piped());
        let user = UserIds { uid: 65534, gid: 65533, groups: vec![65533, 12, 34] };
        let mut started = Session { user: Some(user), ..Session::default() }.spawn(command).unwrap();
        let mut text = String::new();
        started.child.stdout.take().unwrap().read_to_string(&mut text).unwrap();
        started.child.wait().unwrap();
        assert_eq!(text, "65534\n65533 12 34\n");
    }

    #[test]
    fn an_error_says_what_failed() {
        let nowhere = Session { folder: Some("/no/such/folder".into()), ..Session::default() };
        assert!(matches!(nowhere.spawn(shell("true")), Err(SessionError::Folder(_))));
        let mut command = Command::new("/no/such/program");
        command.stdin(Stdio::null());
        assert!(matches!(Session::default().spawn(command), Err(SessionError::Program(_))));
        // File 0 is not a terminal.
        let terminal = Session { controlling_terminal: true, ..Session::default() };
        assert!(matches!(terminal.spawn(shell("true")), Err(SessionError::Session(_))));
    }

    #[test]
    fn the_groups_0_and_1_are_never_signalled() {
        for group in [-1, 0, 1] {
            assert_eq!(signal_group(Pid::from_raw(group), 0).unwrap_err().kind(), io::ErrorKind::InvalidInput);
        }
    }
}
