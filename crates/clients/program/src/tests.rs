//! Tests with real processes.

use std::os::unix::fs::PermissionsExt as _;
use std::os::unix::process::ExitStatusExt as _;
use std::path::Path;
use std::time::Duration;

use muster_stdx::Backoff;
use muster_sys::process::LiveProcess;
use muster_sys::session::End;

use super::*;

const LONG: Duration = Duration::from_mins(1);
/// Starts processes in its own group, in another group and in another session. Each adds its id to the file `ids`.
const FAMILY: &str = r#"member='echo $$ >>ids; exec sleep 600'
sh -c "$member" & timeout 600 sh -c "$member" & setsid sh -c "$member" & wait"#;

fn shell<'a>(script: &str, folder: &Path, limit: Duration) -> Program<'a> {
    let mut shell = command("/bin/sh", &["-c", script]);
    shell.current_dir(folder);
    Program::new(shell, limit)
}

fn ids(folder: &Path) -> Vec<u32> {
    fs_err::read_to_string(folder.join("ids")).unwrap_or_default().lines().map(|id| id.parse().unwrap()).collect()
}

fn are_gone(ids: &[u32]) -> bool {
    ids.iter().all(|id| LiveProcess::read(*id).is_err())
}

async fn eventually(condition: impl Fn() -> bool) {
    let mut backoff = Backoff::from_millis(5, 50).within(LONG);
    while !condition() {
        assert!(backoff.wait().await, "the condition has not become true");
    }
}

#[tokio::test]
async fn both_forms_return_the_exit_code_and_the_streams() {
    let program = || shell("seq 100000; echo first >&2; echo second >&2; exit 3", Path::new("/"), LONG);
    for finished in [program().run().await.unwrap(), program().run_blocking().unwrap()] {
        assert_eq!(finished.end, End::Code(3));
        assert_eq!(finished.text().lines().count(), 100_000);
        assert_eq!(finished.first_error(), "first");
    }
}

#[test]
fn a_missing_program_is_not_found() {
    let error = Program::new(command("no-such-program", &[]), LONG).run_blocking().unwrap_err();
    assert_eq!(std::io::Error::from(error).kind(), std::io::ErrorKind::NotFound);
}

#[test]
fn a_program_ends_at_its_limit_even_if_it_prints_without_pause() {
    let program = shell("yes", Path::new("/"), Duration::from_millis(100)).keeping_tail();
    assert!(matches!(program.run_blocking(), Err(RunError::TimedOut { .. })));
}

#[test]
fn output_is_never_cut_off_silently() {
    assert!(matches!(shell("yes", Path::new("/"), LONG).run_blocking(), Err(RunError::TooMuchOutput)));

    let tail = shell("seq 100000; echo last >&2", Path::new("/"), LONG).keeping_tail().run_blocking().unwrap().text();
    assert!(tail.ends_with("100000\nlast\n") && tail.len() == 4096, "{tail}");
}

#[test]
fn a_program_that_is_stopped_leaves_no_process() {
    for prepare in [std::convert::identity, Program::leaving_background, Program::in_callers_group] {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().to_owned();
        let program = prepare(shell(FAMILY, folder.path(), LONG)).stopping_when(move || ids(&path).len() == 3);
        assert!(matches!(program.run_blocking(), Err(RunError::Stopped)));
        assert!(are_gone(&ids(folder.path())));
    }
}

#[tokio::test]
async fn a_program_whose_future_is_dropped_leaves_no_process() {
    let folder = tempfile::tempdir().unwrap();
    tokio::select! {
        // Dropping the program is what is tested.
        result = shell(FAMILY, folder.path(), LONG).run() => panic!("{result:?}"),
        () = eventually(|| ids(folder.path()).len() == 3) => {}
    }
    eventually(|| are_gone(&ids(folder.path()))).await;
}

#[tokio::test]
async fn background_processes_stay_only_on_request() {
    let folder = tempfile::tempdir().unwrap();
    shell("sleep 600 & echo $! >ids", folder.path(), LONG).run().await.unwrap();
    eventually(|| are_gone(&ids(folder.path()))).await;

    let daemon = "(until [ -e asked ]; do sleep 0.05; done; touch answered) &";
    shell(daemon, folder.path(), LONG).leaving_background().run().await.unwrap();
    fs_err::write(folder.path().join("asked"), "").unwrap();
    eventually(|| folder.path().join("answered").exists()).await;
}

/// The test starts itself as the caller. The program kills the caller as early as it can.
#[tokio::test]
async fn a_caller_that_is_killed_leaves_no_process_and_no_folder() {
    const VARIABLE: &str = "MUSTER_TEST_FOLDER";
    if let Some(folder) = std::env::var_os(VARIABLE) {
        let folder = Path::new(&folder);
        let temporary = folder.join("temporary");
        let program = shell("echo $$ >ids; kill -KILL $PPID; sleep 600", folder, LONG).ending_with_caller(&temporary);
        panic!("{:?}", program.run().await);
    }

    let folder = tempfile::tempdir().unwrap();
    let temporary = folder.path().join("temporary");
    shell("mkdir temporary; touch temporary/part", folder.path(), LONG).run().await.unwrap();
    let mut caller = command(std::env::current_exe().unwrap(), &["a_caller_that_is_killed"]);
    let status = caller.env(VARIABLE, folder.path()).stdout(std::process::Stdio::null()).status().unwrap();
    assert_eq!((status.signal(), ids(folder.path()).len()), (Some(libc::SIGKILL), 1));
    eventually(|| are_gone(&ids(folder.path())) && !temporary.exists()).await;
}

#[test]
fn the_room_of_a_disk_leaves_out_a_reserve() {
    let room = |printed| Room::parse(printed).map(|room| room.bytes >> 20);
    assert_eq!(room("60 100 1048576\n"), Some(55));
    assert_eq!(room("4 100 1048576"), Some(2));
    assert_eq!(room("1024 1000000 1048576"), Some(512));
    assert_eq!(room("0 0 4096"), Some(1 << 40));
    assert_eq!(room("stat: not found"), None);
    assert!(room(&shell(Room::SCRIPT, Path::new("/"), LONG).run_blocking().unwrap().text()).is_some());
}

#[tokio::test]
async fn systemctl_returns_its_output_or_names_its_verb_and_the_reason() {
    let root = tempfile::tempdir().unwrap();
    assert!(Systemctl::below(root.path()).is_none());

    // Another test may start a process while this one has a file open for writing, so a shell writes it.
    let stand_in = r#"mkdir bin; cat >bin/systemctl <<'END'
#!/bin/sh
case $1 in show) echo "Id=$2" ;; stop) sleep 600 ;; *) echo "Unit $3 not found." >&2; exit 5 ;; esac
END"#;
    shell(stand_in, root.path(), LONG).run().await.unwrap();
    fs_err::set_permissions(root.path().join("bin/systemctl"), std::fs::Permissions::from_mode(0o755)).unwrap();
    let systemctl = Systemctl::below(root.path()).unwrap();

    assert_eq!(systemctl.call_blocking(&["show", "a.service"]).unwrap(), "Id=a.service\n");
    let failed = systemctl.call(&["--quiet", "start", "a.service"]).await.unwrap_err();
    assert_eq!(failed.to_string(), "`systemctl start` has failed: Unit a.service not found.");
    let late = systemctl.within(Duration::ZERO).call(&["stop"]).await.unwrap_err();
    assert_eq!(late.to_string(), "`systemctl stop` has no result: it did not end within 0 s");
}
