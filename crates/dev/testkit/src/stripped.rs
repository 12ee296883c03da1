//! Strips and compresses the program once for all tests that send it to other machines.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::LazyLock;

use crate::{PATIENCE, Running};

const PACK: &str = include_str!("stripped.sh");
/// Edits the program `$1` with the script `$0` of sed, unless `$2` has the result already.
const EDIT_ONCE: &str =
    r#"[ "$2" -nt "$1" ] || { LC_ALL=C sed "$0" "$1" >"$2.new" && chmod 755 "$2.new" && mv "$2.new" "$2"; }"#;
/// Makes the folder `$1` a layer with the program `$0`. A hard link lets all hosts of all tests share its pages in memory.
const INSTALL: &str = r#"umask 022; place=$1/usr/local/lib/muster; mkdir -p "$place"
    ln -L "$0" "$place/muster" 2>/dev/null || install -p "$0" "$place/muster""#;

/// The path of the program under test: the release build in a soak, and otherwise the one that was built with the test.
#[macro_export]
macro_rules! program {
    () => {
        $crate::program_of_soak().unwrap_or(env!("CARGO_BIN_EXE_muster"))
    };
}

pub fn program_of_soak() -> Option<&'static str> {
    static PROGRAM: LazyLock<Option<String>> = LazyLock::new(|| std::env::var("MUSTER_TEST_PROGRAM").ok());
    PROGRAM.as_deref()
}

/// What `program!()` gives, for code outside the tests, where cargo names no program.
pub(crate) fn built_program() -> PathBuf {
    program_of_soak().map_or_else(|| profile_folder().join("muster"), PathBuf::from)
}

/// The program as it is sent to hosts: a debug build has most of its bytes for debuggers.
pub fn program_for_hosts() -> PathBuf {
    stripped(built_program(), profile_folder().with_file_name("tmp"))
}

/// Cargo puts programs into this folder, and tests into its folder `deps`.
fn profile_folder() -> PathBuf {
    let test = std::env::current_exe().expect("a process knows its program");
    test.ancestors().nth(2).expect("a test is in the folder of its profile").to_owned()
}

/// Returns a smaller copy of `built`, which is kept below `temporary`.
pub fn stripped(built: impl AsRef<Path>, temporary: impl AsRef<Path>) -> PathBuf {
    let folder = temporary.as_ref().join(if program_of_soak().is_some() { "packed-release" } else { "packed" });
    fs_err::create_dir_all(&folder).expect("the folder can be written");
    let mut pack = Command::new("flock");
    pack.args([".", "sh", "-c", PACK, "sh"]).arg(built.as_ref()).current_dir(&folder);
    Running::start(pack).wait_within(PATIENCE).success();
    folder.join("muster")
}

/// Installs the released program that a soak has built into `folder`, and returns its path.
pub fn install_released(folder: &Path) -> PathBuf {
    install(&released_program(), folder)
}

/// The same for any of the commits that the soak names. Their folders are beside each other.
pub fn install_release(commit: &str, folder: &Path) -> PathBuf {
    let first = released_program();
    let all = fs_err::read_dir(first.ancestors().nth(2).expect("it is in the folder of its commit"));
    let mut all = all.expect("the folder can be read").flatten();
    let found = all.find(|entry| entry.file_name().to_string_lossy().starts_with(commit));
    install(&found.expect("the soak names this commit").path().join("muster"), folder)
}

fn released_program() -> PathBuf {
    let Some(released) = std::env::var_os("MUSTER_TEST_RELEASED") else {
        crate::skipped("`cargo xtask soak` builds the released program")
    };
    released.into()
}

fn install(released: &Path, folder: &Path) -> PathBuf {
    let program = folder.join("muster");
    replace_program(&stripped(released, folder), &program);
    program
}

/// Installs an older program into `folder`, and returns its path. That is the released program if a soak has built one, and
/// otherwise a copy of `program` with another release and another protocol. `program` comes from `stripped`.
pub fn install_older(program: &Path, folder: &Path) -> PathBuf {
    if std::env::var_os("MUSTER_TEST_RELEASED").is_some() {
        return install_released(folder);
    }
    let release = env!("CARGO_PKG_VERSION");
    let (pattern, zeros) = (release.replace('.', "[.]"), release.replace(char::is_numeric, "0"));
    let edited = program.with_added_extension("older");
    let mut edit = Command::new("flock");
    edit.arg(edited.with_added_extension("lock")).args(["sh", "-c", EDIT_ONCE]);
    edit.arg(format!("s/{pattern}/{zeros}/g; s/protocol-[1-9]/protocol-0/g")).arg(program).arg(&edited);
    Running::start(edit).wait_within(PATIENCE).success();

    let older = folder.join("muster");
    crate::copy_program(&edited, &older);
    older
}

/// Replaces a program that may be running, as a package manager does.
pub fn replace_program(from: &Path, program: &Path) {
    let new = program.with_extension("new");
    crate::copy_program(from, &new);
    fs_err::rename(new, program).expect("the folder can be written");
}

/// For a program from `stripped`: a `PATH` whose `gzip` has compressed it already.
pub(crate) fn search_path(program: &Path) -> Option<String> {
    let folder = program.with_file_name("cached-gzip");
    folder.exists().then(|| format!("{}:{}", folder.display(), std::env::var("PATH").unwrap_or_default()))
}

/// For the debug build from `stripped`: an `openssl` for hosts that knows its hash.
fn cached_openssl(program: &Path) -> Option<PathBuf> {
    Some(program.with_added_extension("openssl")).filter(|path| path.exists() && program_of_soak().is_none())
}

/// Installs the program below the folder `layer`, with the `openssl` that knows its hash if there is one. Hosts must not change
/// the program in place.
pub(crate) fn install_for_hosts(program: &Path, layer: &Path) {
    let mut install = Command::new("sh");
    install.args(["-c", INSTALL]).args([program, layer]);
    Running::start(install).wait_within(PATIENCE).success();

    if let Some(openssl) = cached_openssl(program) {
        let mut install = Command::new("install");
        install.arg("-D").arg(openssl).arg(layer.join("usr/local/bin/openssl"));
        Running::start(install).wait_within(PATIENCE).success();
    }
}
