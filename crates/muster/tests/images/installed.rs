//! The program as installed by users: from the Debian package, from the wheel, and by `cargo install`.
//! `cargo xtask soak install` tests release builds.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use muster_dist::{Architecture, Release};
use muster_testkit::{Running, Sandbox, figure, guide, program, require_nodes};
use tempfile::TempDir;

const QUICKSTART: &str = include_str!("../../../../examples/quickstart.yaml");
const INSTALL_PAGE: &str = include_str!("../../../../docs/getting-started/install.md");
const DEBIAN: &str = "cluster: deb\ngroups: { n: { image: debian-12 } }\n";
/// `up` copies the program to every host.
const RELEASE_BYTES_MAX: u64 = 56_000_000;

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../..")
}

fn done(command: &mut Command) {
    let status = command.status().unwrap();
    assert!(status.success(), "{command:?}: {status}");
}

/// Builds the package and extracts it.
fn packaged(folder: &Path) -> PathBuf {
    let built = PathBuf::from(program!());
    let architecture = Architecture::own().unwrap();
    let release = Release {
        program: &built,
        architecture,
        own_program: &built,
        root: &root(),
        version: "1.0",
        time: 0,
        compressor: "none",
    };
    let package = release.write_deb(folder).unwrap();
    done(Command::new("dpkg-deb").arg("--extract").arg(package).arg(folder));
    folder.join("usr/bin/muster")
}

/// Like a user who only knows the address of the repository, and so lacks the project's settings.
fn installed_by_cargo(folder: &Path) -> PathBuf {
    let line = INSTALL_PAGE.lines().find(|line| line.contains("cargo install") && line.contains("ADDRESS")).unwrap();
    let source = format!("file://{}", fs_err::canonicalize(root()).unwrap().display());
    let mut cargo = Command::new("sh");
    cargo.args(["-c", &format!("{} --root .", line.replace("ADDRESS", &source))]).current_dir(folder);
    cargo.env_clear().env("CARGO_HOME", folder.join("cargo"));
    for name in ["PATH", "HOME", "RUSTUP_HOME", "RUSTUP_TOOLCHAIN"] {
        cargo.envs(std::env::var_os(name).map(|value| (name, value)));
    }
    done(&mut cargo);
    folder.join("bin/muster")
}

fn check_size(program: &Path) {
    let bytes = fs_err::metadata(program).unwrap().len();
    figure("installed_mb", bytes.div_ceil(1_000_000));
    assert!(bytes <= RELEASE_BYTES_MAX, "{} has {bytes} bytes", program.display());
}

fn brings_up_clusters(program: &Path) {
    let sandbox = Sandbox::new(program).with_images();
    sandbox.write("quickstart.yaml", QUICKSTART);
    sandbox.muster(&["up", "quickstart.yaml"]).success();
    sandbox.muster(&["down", "quickstart", "--yes"]).success();

    sandbox.write("deb.yaml", DEBIAN);
    sandbox.muster(&["up", "deb.yaml"]).success();
    let system = sandbox.muster(&["exec", "-c", "deb", "n-1", "--", "cat", "/etc/debian_version"]).success().stdout;
    assert!(system.starts_with("12"), "{system}");
    sandbox.muster(&["down", "deb", "--yes"]).success();
}

#[test]
#[ignore = "soak long"]
fn an_installed_program_brings_up_clusters() {
    require_nodes();
    let folder = TempDir::new().unwrap();
    brings_up_clusters(&packaged(folder.path()));
}

#[test]
#[ignore = "soak install"]
fn cargo_installs_from_the_repository() {
    require_nodes();
    let (folder, start) = (TempDir::new().unwrap(), Instant::now());
    let program = installed_by_cargo(folder.path());
    figure("cargo_install_s", start.elapsed().as_secs());
    check_size(&program);
    brings_up_clusters(&program);
}

#[test]
#[ignore = "soak install"]
fn dist_makes_signed_packages_that_work() {
    require_nodes();
    let folder = TempDir::new().unwrap();
    let mut bash = Command::new("bash");
    bash.args(["-euo", "pipefail", "-c", &guide::scripts(&["recipes/site/functions", "images/dist"])]);
    bash.env("CHECKOUT", root()).env("PROGRAM", program!()).current_dir(&folder);
    Running::start(bash).wait_within(Duration::from_mins(40)).success();

    for program in ["deb/usr/bin/muster", "venv/bin/muster"].map(|path| folder.path().join(path)) {
        check_size(&program);
        brings_up_clusters(&program);
    }
}

#[test]
fn the_command_to_install_has_the_flags_of_a_clone() {
    let settings: toml::Table = toml::from_str(include_str!("../../../../.cargo/config.toml")).unwrap();
    let flags = settings["target"].as_table().unwrap().values().next().unwrap()["rustflags"].as_array().unwrap();
    let flags: Vec<&str> = flags.iter().filter_map(toml::Value::as_str).collect();
    assert!(INSTALL_PAGE.contains(&format!("RUSTFLAGS='{}'", flags.join(" "))), "{flags:?}");
}

#[test]
fn a_release_has_packages_for_its_own_machines_and_for_their_owners() {
    let folder = TempDir::new().unwrap();
    let (program, out) = (folder.path().join("program"), folder.path().join("out"));
    fs_err::write(&program, "for arm64").unwrap();
    let (architecture, own_program) = (Architecture::named("arm64").unwrap(), program!().as_ref());
    let release = Release {
        program: &program,
        architecture,
        own_program,
        root: &root(),
        version: "1.0",
        time: 1,
        compressor: "none",
    };
    release.write(&out).unwrap();
    let script = r"set -e; export HOME=$PWD/..
        sha256sum --check SHA256SUMS | wc -l
        tar -xOf muster-1.0-aarch64-linux.tar.gz muster-1.0/usr/bin/muster; echo
        for file in *.deb; do dpkg-deb --show --showformat '${Package} ${Architecture}\n' $file; done | sort
        rpm --query --package --queryformat '%{NAME} %{ARCH}\n' *.rpm | sort
        rpm --query --package --configfiles muster-1.0-1.aarch64.rpm
        rpm --query --package --list muster-nodes-*.rpm
        dpkg-deb --fsys-tarfile muster-nodes-*.deb | tar -xO ./usr/lib/muster/muster-aarch64";
    let mut look = Command::new("sh");
    look.args(["-c", script]).current_dir(&out);
    let expected = "8\nfor arm64\nmuster arm64\nmuster-nodes-arm64 all\nmuster aarch64\nmuster-nodes-arm64 noarch\n\
                    /etc/default/muster\n/usr/lib/muster/muster-aarch64\nfor arm64";
    assert_eq!(Running::start(look).wait().success().stdout, expected);
}
