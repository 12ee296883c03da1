//! Starts programs quickly, thousands in a row. As with `posix_spawn`, the child shares this process's memory until it executes
//! its program, so nothing is copied however large this process is. Unlike with `posix_spawn`, it starts in a session, in a
//! cgroup and as a user of its own.

use std::ffi::{CStr, CString, OsStr, c_char, c_int, c_void};
use std::io;
use std::mem::MaybeUninit;
use std::os::fd::{AsRawFd as _, BorrowedFd, FromRawFd as _, OwnedFd, RawFd};
use std::os::unix::ffi::OsStrExt as _;

use nix::sys::signal::{SigSet, SigmaskHow, pthread_sigmask};
use nix::unistd::Pid;

use crate::SEARCH_PATH;
use crate::session::{Session, SessionError, Stage, Steps};

/// The child makes only about a dozen system calls on this stack.
const STACK_BYTES: usize = 128 * 1024;
const CLONE_FLAGS: c_int = libc::CLONE_VM | libc::CLONE_VFORK | libc::CLONE_PIDFD;
/// From linux/sched.h; the constant in the libc crate has too few bits.
const CLONE_INTO_CGROUP: u64 = 0x2_0000_0000;

/// The program to start, and its environment.
#[derive(Debug)]
pub struct Launch<'a, W> {
    /// Program and arguments. A program without a `/` is searched for in the `PATH` of its environment.
    pub command: &'a [W],
    /// The complete environment.
    pub environment: &'a [(String, String)],
    pub session: Session,
    /// Whether it is killed when the thread that started it ends.
    pub ends_with_thread: bool,
    /// Become the program's files 0, 1 and 2. Here, none of them may have the number 0, 1 or 2.
    pub files: [BorrowedFd<'a>; 3],
    /// The folder of a v2 cgroup to start in.
    pub cgroup: Option<BorrowedFd<'a>>,
    /// `cgroup.procs` files of v1 cgroups that it joins before it starts.
    pub joins: &'a [BorrowedFd<'a>],
}

/// A started program. Its process id is also the id of its session and process group. The caller must wait for it.
#[derive(Debug)]
pub struct Launched {
    pub pid: Pid,
    /// Becomes readable when the process has ended.
    pub pidfd: OwnedFd,
}

/// Starts one program at a time.
pub struct Launcher {
    stack: Box<[MaybeUninit<u128>]>,
}

impl Default for Launcher {
    fn default() -> Self {
        Self { stack: Box::new_uninit_slice(STACK_BYTES / size_of::<u128>()) }
    }
}

/// Memory shared by parent and child. The parent sleeps while the child uses it.
struct Shared<'a> {
    steps: &'a Steps,
    ends_with_thread: bool,
    files: [RawFd; 3],
    joins: &'a [BorrowedFd<'a>],
    programs: &'a [CString],
    arguments: &'a [*const c_char],
    environment: &'a [*const c_char],
    failure: Option<Failure>,
}

#[derive(Clone, Copy)]
enum Failure {
    Cgroup(i32),
    Stage(Stage, i32),
    Program(i32),
}

impl Launcher {
    pub fn start(&mut self, launch: Launch<'_, impl AsRef<OsStr>>) -> Result<Launched, SessionError> {
        let text = |text: Vec<u8>| CString::new(text).map_err(|error| SessionError::Prepare(error.into()));
        let arguments =
            launch.command.iter().map(|word| text(word.as_ref().as_bytes().to_vec())).collect::<Result<Vec<_>, _>>()?;
        let variables = launch.environment.iter().map(|(name, value)| text(format!("{name}={value}").into()));
        let environment = variables.collect::<Result<Vec<_>, _>>()?;
        let search_path = launch.environment.iter().find(|(name, _)| name == "PATH").map(|(_, path)| path.as_str());
        let Some(program) = arguments.first().filter(|program| !program.is_empty()) else {
            return Err(SessionError::Prepare(io::ErrorKind::InvalidInput.into()));
        };
        let files = launch.files.map(|file| file.as_raw_fd());
        if files.iter().any(|file| *file <= 2) {
            return Err(SessionError::Prepare(io::ErrorKind::InvalidInput.into()));
        }
        let mut shared = Shared {
            steps: &Steps::new(launch.session).map_err(SessionError::Prepare)?,
            ends_with_thread: launch.ends_with_thread,
            files,
            joins: launch.joins,
            programs: &candidates(program, search_path.unwrap_or(SEARCH_PATH)),
            arguments: &pointers(&arguments),
            environment: &pointers(&environment),
            failure: None,
        };
        let launched = self.clone_child(&mut shared, launch.cgroup).map_err(SessionError::Prepare)?;
        let Some(failure) = shared.failure else { return Ok(launched) };
        // It has ended by itself. Report the first error.
        nix::sys::wait::waitpid(launched.pid, None).ok();
        let error = io::Error::from_raw_os_error;
        Err(match failure {
            Failure::Cgroup(number) => SessionError::Prepare(error(number)),
            Failure::Stage(Stage::Session, number) => SessionError::Session(error(number)),
            Failure::Stage(Stage::User, number) => SessionError::User(error(number)),
            Failure::Stage(Stage::Folder, number) => SessionError::Folder(error(number)),
            Failure::Program(number) => SessionError::Program(error(number)),
        })
    }

    /// Returns when the child has executed its program, or has failed.
    fn clone_child(&mut self, shared: &mut Shared<'_>, cgroup: Option<BorrowedFd<'_>>) -> io::Result<Launched> {
        let mut pidfd: RawFd = -1;
        // SAFETY: clone_args is plain old data; zero is a valid value for each field.
        let mut request: libc::clone_args = unsafe { std::mem::zeroed() };
        request.flags = CLONE_FLAGS.cast_unsigned().into();
        request.pidfd = (&raw mut pidfd) as u64;
        request.exit_signal = libc::SIGCHLD.cast_unsigned().into();
        request.stack = self.stack.as_mut_ptr() as u64;
        request.stack_size = size_of_val(&*self.stack) as u64;
        if let Some(cgroup) = cgroup {
            request.flags |= CLONE_INTO_CGROUP;
            request.cgroup = u64::try_from(cgroup.as_raw_fd()).map_err(io::Error::other)?;
        }
        // A signal handler of this process must not run in the child, on shared memory.
        let mut signals = SigSet::empty();
        pthread_sigmask(SigmaskHow::SIG_SETMASK, Some(&SigSet::all()), Some(&mut signals))?;
        // SAFETY: the request, the stack and `shared` outlive the call, during which this thread sleeps until the child
        // stops sharing the memory. The child has the stack for itself and never returns from `run_child`.
        let result = unsafe {
            let shared = std::ptr::from_mut(shared).cast();
            if cgroup.is_some() { clone3(&request, run_child, shared) } else { clone(&request, shared) }
        };
        pthread_sigmask(SigmaskHow::SIG_SETMASK, Some(&signals), None)?;
        if result < 0 {
            return Err(io::Error::from_raw_os_error(i32::try_from(-result).unwrap_or(libc::EINVAL)));
        }
        // SAFETY: the kernel has just created this descriptor for us, and nothing else knows it.
        let pidfd = unsafe { OwnedFd::from_raw_fd(pidfd) };
        Ok(Launched { pid: Pid::from_raw(i32::try_from(result).map_err(io::Error::other)?), pidfd })
    }
}

/// The paths where the program may be, as searched by execvp(3).
fn candidates(program: &CStr, search_path: &str) -> Vec<CString> {
    if program.to_bytes().contains(&b'/') {
        return vec![program.to_owned()];
    }
    let within = |folder: &str| {
        let folder = if folder.is_empty() { "." } else { folder };
        // Neither part contains a zero byte.
        CString::new([folder.as_bytes(), b"/", program.to_bytes()].concat()).ok()
    };
    search_path.split(':').filter_map(within).collect()
}

fn pointers(texts: &[CString]) -> Vec<*const c_char> {
    texts.iter().map(|text| text.as_ptr()).chain([std::ptr::null()]).collect()
}

/// The same as `clone3` for a request without a cgroup. Container engines forbid `clone3` by default.
///
/// # Safety
/// As for `clone3`.
unsafe fn clone(request: &libc::clone_args, shared: *mut c_void) -> libc::c_long {
    extern "C" fn child(shared: *mut c_void) -> c_int {
        // SAFETY: it is the argument below.
        unsafe { run_child(shared) }
    }
    let top = (request.stack + request.stack_size) as *mut c_void;
    // SAFETY: by the contract above.
    let result = unsafe { libc::clone(child, top, CLONE_FLAGS | libc::SIGCHLD, shared, request.pidfd as *mut RawFd) };
    libc::c_long::from(if result < 0 { -error_number() } else { result })
}

/// `clone3`, with the child going on in `child` on its own stack. Returns the child's id, or a negative error number.
///
/// # Safety
/// The request must specify a stack of a multiple of 16 bytes that nothing else uses, and `argument` must suit `child`.
unsafe fn clone3(
    request: &libc::clone_args,
    child: unsafe extern "C" fn(*mut c_void) -> !,
    argument: *mut c_void,
) -> libc::c_long {
    let result: libc::c_long;
    // SAFETY: by the contract above. What the parent needs is in registers or on its own stack, which the child does not touch,
    // since it has another one.
    #[cfg(target_arch = "x86_64")]
    unsafe {
        std::arch::asm!(
            "syscall",
            "test rax, rax",
            "jnz 2f",
            "xor ebp, ebp",
            "mov rdi, r13",
            "call r12",
            "ud2",
            "2:",
            inlateout("rax") libc::SYS_clone3 => result,
            in("rdi") std::ptr::from_ref(request),
            in("rsi") size_of::<libc::clone_args>(),
            in("r12") child,
            in("r13") argument,
            lateout("rcx") _,
            lateout("r11") _,
        );
    }
    // SAFETY: as above.
    #[cfg(target_arch = "aarch64")]
    unsafe {
        std::arch::asm!(
            "svc 0",
            "cbnz x0, 2f",
            "mov x29, xzr",
            "mov x30, xzr",
            "mov x0, x21",
            "blr x20",
            "brk 1",
            "2:",
            inlateout("x0") std::ptr::from_ref(request) => result,
            in("x1") size_of::<libc::clone_args>(),
            in("x8") libc::SYS_clone3,
            in("x20") child,
            in("x21") argument,
        );
    }
    result
}

/// The child, from its first instruction to its program. It may not allocate, and uses only what is passed in.
unsafe extern "C" fn run_child(shared: *mut c_void) -> ! {
    // SAFETY: the parent made it and sleeps until we have another memory or have ended.
    let shared = unsafe { &mut *shared.cast::<Shared<'_>>() };
    let failure = prepare(shared).err().unwrap_or_else(|| execute(shared));
    shared.failure = Some(failure);
    // SAFETY: ends this process at once; destructors belong to the parent.
    unsafe { libc::_exit(127) }
}

fn prepare(shared: &Shared<'_>) -> Result<(), Failure> {
    for join in shared.joins {
        // SAFETY: the text outlives the call.
        if unsafe { libc::write(join.as_raw_fd(), c"0".as_ptr().cast(), 1) } < 0 {
            return Err(Failure::Cgroup(error_number()));
        }
    }
    for (target, file) in (0..).zip(shared.files) {
        // SAFETY: a system call with plain numbers; the sources are above the targets.
        if unsafe { libc::dup2(file, target) } < 0 {
            return Err(Failure::Stage(Stage::Session, error_number()));
        }
    }
    let failed =
        |(stage, error): (Stage, io::Error)| Failure::Stage(stage, error.raw_os_error().unwrap_or(libc::EINVAL));
    shared.steps.run().map_err(failed)?;
    // SAFETY: system calls with plain numbers, and a set of our own. Every signal is at its default by now.
    unsafe {
        if shared.ends_with_thread {
            libc::prctl(libc::PR_SET_PDEATHSIG, libc::SIGKILL);
        }
        let mut none: libc::sigset_t = std::mem::zeroed();
        libc::sigemptyset(&raw mut none);
        libc::sigprocmask(libc::SIG_SETMASK, &raw const none, std::ptr::null_mut());
    }
    Ok(())
}

/// Tries each path. "Permission denied" is reported only if no later path can be executed.
fn execute(shared: &Shared<'_>) -> Failure {
    let mut error = libc::ENOENT;
    for program in shared.programs {
        // SAFETY: both lists end with a null pointer, and all texts outlive the call.
        unsafe { libc::execve(program.as_ptr(), shared.arguments.as_ptr(), shared.environment.as_ptr()) };
        match error_number() {
            libc::ENOENT | libc::ENOTDIR => {}
            libc::EACCES => error = libc::EACCES,
            other => return Failure::Program(other),
        }
    }
    Failure::Program(error)
}

fn error_number() -> i32 {
    // SAFETY: the pointer belongs to this thread, which sleeps while its child uses it.
    unsafe { *libc::__errno_location() }
}

#[cfg(test)]
mod tests {
    use std::io::{PipeReader, Read as _};
    use std::os::fd::AsFd as _;

    use nix::sys::wait::{WaitStatus, waitpid};

    use super::*;

    fn words(words: &[&str]) -> Vec<String> {
        words.iter().map(|word| (*word).to_owned()).collect()
    }

    fn start(command: &[&str], session: Session) -> Result<(Launched, PipeReader), SessionError> {
        let (reader, writer) = io::pipe().unwrap();
        let null = fs_err::File::open("/dev/null").unwrap();
        let launch = Launch {
            command: &words(command),
            environment: &[("PATH".to_owned(), "/nowhere:/etc/passwd:/usr/bin:/bin".to_owned())],
            session,
            ends_with_thread: true,
            files: [null.as_fd(), writer.as_fd(), writer.as_fd()],
            cgroup: None,
            joins: &[],
        };
        Launcher::default().start(launch).map(|launched| (launched, reader))
    }

    fn text(mut reader: PipeReader) -> String {
        let mut text = String::new();
        reader.read_to_string(&mut text).unwrap();
        text
    }

    #[test]
    fn a_program_has_its_session_its_environment_and_no_other_files() {
        let script =
            "echo $PATH; ls /proc/self/fd | wc -l; cut -d' ' -f5,6 /proc/$$/stat; grep SigIgn /proc/$$/status; exit 3";
        let (launched, reader) = start(&["sh", "-c", script], Session::default()).unwrap();
        let (pid, text) = (launched.pid, text(reader));
        let expected = format!("/nowhere:/etc/passwd:/usr/bin:/bin\n4\n{pid} {pid}\nSigIgn:\t0000000000000000\n");
        assert_eq!(text, expected);
        assert_eq!(waitpid(pid, None), Ok(WaitStatus::Exited(pid, 3)));
    }

    #[test]
    fn an_error_says_what_failed() {
        let nowhere = Session { folder: Some("/no/such/folder".into()), ..Session::default() };
        assert!(matches!(start(&["true"], nowhere), Err(SessionError::Folder(_))));
        for (program, number) in [("no-such-program", libc::ENOENT), ("/etc/passwd", libc::EACCES), ("/", libc::EACCES)]
        {
            let error = start(&[program], Session::default()).unwrap_err();
            assert!(matches!(&error, SessionError::Program(e) if e.raw_os_error() == Some(number)), "{error:?}");
        }
        assert!(matches!(start(&[""], Session::default()), Err(SessionError::Prepare(_))));
    }

    #[test]
    fn this_process_is_as_it_was_after_a_thousand_children() {
        let null = fs_err::File::open("/dev/null").unwrap();
        let mut launcher = Launcher::default();
        let command = words(&["/bin/true"]);
        for _ in 0..1000 {
            let files = [null.as_fd(), null.as_fd(), null.as_fd()];
            let launch = Launch {
                command: &command,
                environment: &[],
                session: Session::default(),
                ends_with_thread: true,
                files,
                cgroup: None,
                joins: &[],
            };
            let launched = launcher.start(launch).unwrap();
            assert_eq!(waitpid(launched.pid, None), Ok(WaitStatus::Exited(launched.pid, 0)));
        }
        assert_eq!(SigSet::thread_get_mask().unwrap(), SigSet::empty());
    }
}
