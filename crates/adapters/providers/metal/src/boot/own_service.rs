//! The boot service on this machine. It is a process of its own, so that machines are served while no command runs.

use std::ffi::OsString;
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use muster_netboot::{BootService, control_routes};
use muster_provider::helper_command;
use muster_stdx::{Backoff, chain, create_private_dir};
use muster_sys::session::Session;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use sha2::{Digest as _, Sha256};
use tokio::net::{UnixListener, UnixStream};
use tokio::signal::unix::{SignalKind, signal};

pub(crate) const HELPER: &str = "boot-service";
const START_TIMEOUT: Duration = Duration::from_secs(30);
/// How often the process checks that it is still needed. Without a configuration it ends after `IDLE_CHECKS_MAX` checks.
const CHECK_INTERVAL: Duration = Duration::from_secs(10);
const IDLE_CHECKS_MAX: u32 = 90;

pub(crate) struct OwnService {
    program: PathBuf,
    pub(crate) folder: PathBuf,
    pub(crate) socket: PathBuf,
}

impl OwnService {
    pub(crate) fn new(program: &Path, data_dir: &Path, runtime_dir: &Path) -> Self {
        let name = hex::encode(&Sha256::digest(data_dir.as_os_str().as_encoded_bytes())[..6]);
        Self {
            program: program.to_owned(),
            folder: data_dir.join("boot"),
            socket: runtime_dir.join(format!("boot-{name}")),
        }
    }

    pub(crate) async fn connect(&self) -> io::Result<UnixStream> {
        UnixStream::connect(&self.socket).await
    }

    /// Does nothing if it runs. Of two that start at once, one ends.
    pub(crate) async fn start(&self) -> io::Result<()> {
        if self.connect().await.is_ok() {
            return Ok(());
        }
        [&self.folder, self.socket.parent().unwrap_or(&self.folder)].into_iter().try_for_each(create_private_dir)?;
        let log = self.folder.join("log");
        let mut command = helper_command(&self.program, crate::NAME, HELPER);
        command.arg0("muster").arg(&self.folder).arg(&self.socket).stdin(Stdio::null()).stdout(Stdio::null());
        command.stderr(muster_stdx::append_private(&log)?.into_parts().0);
        // The environment of a command may have secrets.
        command.env_clear().env("HOME", "/").env("PATH", muster_sys::SEARCH_PATH);
        let session = Session { folder: Some("/".into()), ..Session::default() };
        let mut child = session.spawn(command).map_err(io::Error::other)?.child;
        std::thread::spawn(move || child.wait());
        let mut backoff = Backoff::from_millis(5, 200).within(START_TIMEOUT);
        while self.connect().await.is_err() {
            if !backoff.wait().await {
                return Err(io::Error::other(format!("it has not started; see {}", log.display())));
            }
        }
        Ok(())
    }

    /// Like `start`, but replaces a service that runs another file than this process.
    pub(crate) async fn start_this_program(&self) -> io::Result<()> {
        let file_of = |process: &str| fs_err::metadata(format!("/proc/{process}/exe")).map(|it| (it.dev(), it.ino()));
        if let Some(process) = self.process().await
            && file_of(&process.to_string()).ok() != Some(file_of("self")?)
        {
            self.end_process().await?;
        }
        self.start().await
    }

    async fn process(&self) -> Option<i32> {
        self.connect().await.ok()?.peer_cred().ok()?.pid().filter(|id| *id > 1)
    }

    /// Also removes its files.
    pub(crate) async fn stop(&self) -> io::Result<()> {
        self.end_process().await?;
        muster_sys::user::remove_tree(&self.folder)
    }

    async fn end_process(&self) -> io::Result<()> {
        if let Some(process) = self.process().await {
            kill(Pid::from_raw(process), Signal::SIGTERM)?;
            let mut backoff = Backoff::from_millis(5, 200).within(START_TIMEOUT);
            while self.connect().await.is_ok() && backoff.wait().await {}
        }
        fs_err::remove_file(&self.socket).ok();
        Ok(())
    }
}

/// The helper process. Arguments: the folder, and the socket for its control routes.
pub(crate) fn run(arguments: &[OsString]) -> u8 {
    let log = tracing_subscriber::fmt().with_writer(muster_stdx::bounded_stderr).with_ansi(false);
    log.log_internal_errors(false).with_max_level(tracing::Level::INFO).try_init().ok();
    let Some(folder) = arguments.first().map(Path::new) else { return 2 };
    let socket = arguments.get(1).map_or_else(|| folder.join("control"), PathBuf::from);
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build();
    let served = runtime.and_then(|runtime| runtime.block_on(serve(folder, &socket)));
    served.inspect_err(|error| tracing::error!("{}", chain(error))).map_or(1, |()| 0)
}

pub(crate) async fn serve(folder: &Path, socket: &Path) -> io::Result<()> {
    let mut terminate = signal(SignalKind::terminate())?;
    // It holds the lock of the folder from here on, so an existing socket is unused.
    let service = BootService::start(folder).await.map_err(io::Error::other)?;
    fs_err::remove_file(socket).ok();
    let serving = axum::serve(UnixListener::bind(socket)?, control_routes(service.clone())).into_future();
    let ending = async {
        let mut idle = 0;
        while idle < IDLE_CHECKS_MAX && folder.exists() && socket.exists() {
            if tokio::time::timeout(CHECK_INTERVAL, terminate.recv()).await.is_ok() {
                break;
            }
            idle = if service.config().is_some() { 0 } else { idle + 1 };
        }
        service.stop().await;
    };
    tokio::select! {
        // The process ends after either.
        result = serving => result,
        () = ending => Ok(()),
    }
}
