//! Checks that the files of a supervisor from the first release are still read.
//!
//! The texts in `tests/released` were recorded from the program of commit b4b516b; only paths were changed.

use crate::host::orphans;
use crate::layout::Layout;
use crate::network::uplink::Changes;
use crate::protocol::Identity;
use crate::record::{self, Record};
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

const MACHINE: &str = include_str!("../tests/released/machine.json");
const SHEPHERD: &str = include_str!("../tests/released/shepherd.json");
const UPLINK: &str = include_str!("../tests/released/uplink.json");
/// The command line of the supervisor, one word in each line.
const ARGUMENTS: &str = include_str!("../tests/released/shepherd.arguments");

#[test]
fn records_of_the_released_version_are_read() {
    let record: Record = serde_json::from_str(MACHINE).unwrap();
    let folder = tempfile::tempdir().unwrap();
    let layout = Layout::new("demo", folder.path(), folder.path());
    fs_err::create_dir_all(layout.machine(&record.id).0).unwrap();
    fs_err::write(layout.machine(&record.id).record(), MACHINE).unwrap();
    // Without a supervisor, as after a reboot of this machine.
    record::remove_left_overs(&layout).unwrap();
    let found = record::read_all(&layout).unwrap();
    assert_eq!(found.iter().map(|found| &found.id).collect::<Vec<_>>(), [&record.id]);
    assert!(
        !serde_json::from_str::<Identity>(SHEPHERD).unwrap().routes,
        "capacity checks must know that its switch does not route"
    );
    serde_json::from_str::<Changes>(UPLINK).unwrap();
}

#[test]
fn a_released_supervisor_is_found_by_its_arguments_when_its_folder_is_gone() {
    let folder = tempfile::tempdir().unwrap();
    // The name of the script is the first argument, as in the command line of the supervisor.
    fs_err::write(folder.path().join("shepherd"), "read line").unwrap();
    let state = folder.path().join("state");
    let arguments: Vec<String> =
        ARGUMENTS.lines().skip(1).map(|word| word.replace("/root/.local/state", state.to_str().unwrap())).collect();
    let mut command = Command::new("sh");
    command.arg0("muster").args(&arguments).current_dir(&folder).stdin(Stdio::piped());
    let mut process = command.spawn().unwrap();
    let limit = Instant::now() + Duration::from_secs(20);
    let found = loop {
        // The process has other arguments until it has executed the shell.
        let found = orphans::find(&state).unwrap();
        if !found.is_empty() || Instant::now() > limit {
            break found;
        }
        std::thread::yield_now();
    };
    drop(process.stdin.take());
    process.wait().unwrap();
    assert_eq!(found.len(), 1, "{arguments:?}");
    assert_eq!((found[0].name.as_str(), found[0].runtime_dir.as_path()), ("demo", Path::new("/run/muster")));
    assert_eq!(found[0].data_dir, state.join("muster/clusters/demo/local"));
}
