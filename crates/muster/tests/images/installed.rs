//! The program as installed by users: from the Debian package, and by `cargo install` with the newest allowed libraries.
//! `cargo xtask soak install` tests release builds.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Instant;

use muster_dist::Release;
use muster_testkit::{Sandbox, count, figure, require_nodes};
use tempfile::TempDir;

const QUICKSTART: &str = include_str!("../../../../examples/quickstart.yaml");
const DEBIAN: &str = "cluster: deb\ngroups: { n: { image: debian-12 } }\n";

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../..")
}

fn done(command: &mut Command) {
    let status = command.status().unwrap();
    assert!(status.success(), "{command:?}: {status}");
}

/// Builds the package and extracts it.
fn packaged(folder: &Path) -> PathBuf {
    let built: PathBuf = if count(false, true) {
        done(Command::new("cargo").args(["build", "--locked", "--release", "-p", "muster"]).current_dir(root()));
        let found =
            Command::new("find").arg(root().join("target")).args(["-path", "*/release/muster"]).output().unwrap();
        String::from_utf8(found.stdout).unwrap().lines().next().unwrap().into()
    } else {
        env!("CARGO_BIN_EXE_muster").into()
    };
    let release = Release { program: &built, root: &root(), version: "1.0", time: 0, compressor: "none" };
    let package = release.write_deb(folder).unwrap();
    done(Command::new("dpkg-deb").arg("--extract").arg(package).arg(folder));
    folder.join("usr/bin/muster")
}

/// Like a user who only knows the address of the repository, without the project's settings and locked versions.
fn installed_by_cargo(folder: &Path) -> PathBuf {
    let source = format!("file://{}", fs_err::canonicalize(root()).unwrap().display());
    let mut cargo = Command::new("cargo");
    cargo.args(["install", "--git", &source, "muster", "--root"]).arg(folder).current_dir(folder);
    cargo.env_clear().env("CARGO_HOME", folder.join("cargo"));
    for name in ["PATH", "HOME", "RUSTUP_HOME", "RUSTUP_TOOLCHAIN"] {
        cargo.envs(std::env::var_os(name).map(|value| (name, value)));
    }
    done(&mut cargo);
    folder.join("bin/muster")
}

fn place(program: &Path) -> Sandbox {
    let place = Sandbox::new(program).with_images();
    place.write("quickstart.yaml", QUICKSTART);
    place.write("deb.yaml", DEBIAN);
    place
}

fn brings_up_the_quickstart(place: &Sandbox) {
    place.muster(&["up", "quickstart.yaml"]).success();
    place.muster(&["down", "quickstart", "--yes"]).success();
}

fn brings_up_debian(place: &Sandbox) {
    place.muster(&["up", "deb.yaml"]).success();
    let system = place.muster(&["exec", "-c", "deb", "n-1", "--", "cat", "/etc/debian_version"]).success().stdout;
    assert!(system.starts_with("12"), "{system}");
    place.muster(&["down", "deb", "--yes"]).success();
}

/// `cargo install` ignores the settings in the repository, so the program needs shared libraries of this machine.
fn says_how_to_build_one_for_debian(place: &Sandbox) {
    let refused = place.muster(&["up", "deb.yaml"]);
    assert!(refused.code != 0 && refused.stderr.contains("-C target-feature=+crt-static"), "{refused}");
}

#[test]
fn an_installed_program_brings_up_clusters() {
    require_nodes();
    let folder = TempDir::new().unwrap();
    let release = place(&packaged(folder.path()));
    brings_up_the_quickstart(&release);
    brings_up_debian(&release);
    if count(false, true) {
        let start = Instant::now();
        let program = installed_by_cargo(folder.path());
        figure("cargo_install_s", start.elapsed().as_secs());
        figure("installed_mib", fs_err::metadata(&program).unwrap().len() >> 20);
        let installed = place(&program);
        brings_up_the_quickstart(&installed);
        says_how_to_build_one_for_debian(&installed);
    }
}
