//! Each failure gives a single clear message and leaves nothing behind, and a second attempt works.

use std::os::unix::process::CommandExt as _;
use std::process::Command;

use muster_testkit::{Output, Package, Repository, Sandbox, Traces};

use crate::{Images, base, build, new_sandbox, run};

#[track_caller]
fn says(output: &Output, parts: &[&str]) {
    for part in parts {
        assert!(output.stderr.contains(part), "`{part}` is missing: {output}");
    }
    // A single message with a hint.
    let count = |word: &str| output.stderr.lines().filter(|line| line.starts_with(word)).count();
    assert_eq!((count("error:"), count("hint:")), (1, 1), "{output}");
}

#[test]
fn packages_that_cannot_be_had_or_installed_are_named() {
    let sandbox = new_sandbox();
    let images = Images::with_base(&base(&sandbox));
    let repository = Repository::new();
    let attempt = |packages: &str| {
        let mut command = build(&sandbox, &repository, &["--with", packages]);
        command.env("MUSTER_IMAGES", images.path());
        run(command)
    };
    let before = Traces::take(&[images.path()]);
    says(&attempt("muster-missing").exits(1), &["Debian has no package `muster-missing`", "hint: correct the name"]);
    says(&attempt("muster-*").exits(1), &["`muster-*` is not a valid package name"]);

    let script = "echo the moon is in the wrong quarter\nexit 3";
    repository.add("muster-broken", &Package { script, ..Package::default() });
    let broken = attempt("muster-broken").exits(1);
    says(
        &broken,
        &[
            "cannot install the package `muster-broken`",
            "exit status 3",
            "the wrong quarter",
            "hint: see the complete output",
        ],
    );
    assert_eq!((images.half_made(), images.layers()), (vec![], 1));
    assert_eq!(images.workers(), Vec::<String>::new());
    let after = Traces::take(&[images.path()]);
    let lines: Vec<String> = before.difference(&after).into_iter().filter(|line| !line.contains(" file ")).collect();
    assert_eq!(lines, Vec::<String>::new());

    repository.add("muster-broken", &Package { version: "2", ..Package::default() });
    attempt("muster-broken").success();
    assert_eq!((images.half_made(), images.layers()), (vec![], 2));
}

#[test]
fn servers_that_do_not_answer_are_reported_with_the_ways_out() {
    let sandbox = new_sandbox();
    let images = Images::empty();
    let mut command = sandbox.command(&["image", "build", "--mirror", "http://127.0.0.1:9/debian"]);
    command.env("MUSTER_IMAGES", images.path());
    let output = run(command).exits(69);
    says(&output, &["cannot reach the package servers", "127.0.0.1:9", "--mirror URL"]);
    assert_eq!((images.half_made(), images.layers()), (vec![], 0));
    let wrong = sandbox.muster(&["image", "build", "--mirror", "deb.debian.org"]).exits(65);
    assert!(wrong.stderr.contains("M0905"), "{wrong}");
}

/// Runs a command in a mount namespace that the shell prepares first.
fn in_namespace(sandbox: &Sandbox, prepare: &str, command: &Command) -> Output {
    let mut wrapped = Command::new("unshare");
    wrapped.args(["--mount", "--propagation", "private", "sh", "-c"]);
    wrapped.arg(format!("{prepare}; exec \"$@\"")).arg("sh").arg(command.get_program()).args(command.get_args());
    wrapped.env_clear().current_dir(sandbox.work());
    wrapped.envs(command.get_envs().filter_map(|(name, value)| Some((name, value?))));
    run(wrapped)
}

#[test]
fn a_full_disk_is_reported_with_figures() {
    let sandbox = new_sandbox();
    let id = base(&sandbox);
    let images = Images::with_base(&id);
    let repository = Repository::new();
    repository.add("muster-large", &Package { noise_bytes: 24 << 20, ..Package::default() });
    let mut command = build(&sandbox, &repository, &["--with", "muster-large"]);
    command.env("MUSTER_IMAGES", images.path());

    // A separate disk with room for the base image and a little more.
    let path = images.path().display();
    let small = format!(
        "set -e; cp -al {path} {path}.kept; mount -t tmpfs -o size=$(($(du -sm {path}.kept | cut -f1) + 30))m tmpfs {path}; \
         cp -a {path}.kept/. {path}; rm -r {path}.kept; head -c 12m /dev/zero > {path}/filler"
    );
    let output = in_namespace(&sandbox, &small, &command).exits(1);
    says(&output, &["the image needs 25 MB at", "MB are free", "hint: make room", "muster image prune"]);

    // No room for downloads.
    let cache = sandbox.root().join("cache");
    command.env("XDG_CACHE_HOME", &cache);
    let small = format!("mount -t tmpfs -o size=8m tmpfs {}", cache.display());
    let output = in_namespace(&sandbox, &small, &command).exits(1);
    says(&output, &["no space left", "hint: make room", &cache.display().to_string()]);
    assert_eq!((images.half_made(), images.layers()), (vec![], 1));

    command.env_remove("XDG_CACHE_HOME");
    run(command).success();
    assert_eq!((images.half_made(), images.layers()), (vec![], 2));
}

#[test]
fn a_machine_that_is_short_of_memory_makes_layers_on_disk() {
    let sandbox = new_sandbox();
    let images = Images::with_base(&base(&sandbox));
    let repository = Repository::new();
    // Removes a folder of the base image, to check that the layer on disk contains more than files.
    repository.add("muster-disk", &Package { script: "rm -r /usr/share/doc/adduser", ..Package::default() });
    let mut command = build(&sandbox, &repository, &["--with", "muster-disk", "--jsonl"]);
    command.env("MUSTER_IMAGES", images.path());
    let meminfo = sandbox.write("meminfo", "MemTotal: 4000000 kB\nMemAvailable: 1500000 kB\n");
    let prepare = format!("mount --bind {} /proc/meminfo", meminfo.display());
    let lines = in_namespace(&sandbox, &prepare, &command).success().json_lines();
    assert_eq!(lines[0]["step"], "starting, on disk: low memory");
    let id = lines.last().unwrap()["images"][0]["id"].as_str().unwrap().to_owned();
    let whiteout = images.path().join("layers").join(id).join("root/usr/share/doc/adduser");
    let kind = fs_err::symlink_metadata(whiteout).unwrap().file_type();
    assert!(std::os::unix::fs::FileTypeExt::is_char_device(&kind));
    assert_eq!((images.half_made(), images.layers()), (vec![], 2));
}

#[test]
fn what_a_base_needs_of_the_machine_is_reported_first() {
    let sandbox = new_sandbox();
    let images = Images::empty();
    let mut command = sandbox.command(&["image", "build"]);
    command.env("MUSTER_IMAGES", images.path());
    // The program is statically linked, so it starts without files from /usr.
    let output = in_namespace(&sandbox, "mount -t tmpfs tmpfs /usr/bin", &command).exits(1);
    says(&output, &["mmdebstrap is missing", "apt-get install mmdebstrap"]);
    assert_eq!((images.half_made(), images.layers()), (vec![], 0));

    let program = sandbox.root().join("work/muster");
    muster_testkit::copy_program(sandbox.program(), &program);
    let mut user = Command::new(&program);
    user.args(["image", "build"]).envs(command.get_envs().filter_map(|(name, value)| Some((name, value?))));
    // The account `nobody` may not have access to the folders of the sandbox.
    open_for_all(&sandbox);
    let output = run({
        user.uid(65_534).gid(65_534);
        user
    });
    says(&output.exits(1), &["several accounts", "run muster with sudo"]);
}

fn open_for_all(sandbox: &Sandbox) {
    use std::os::unix::fs::PermissionsExt as _;
    fs_err::set_permissions(sandbox.root(), std::fs::Permissions::from_mode(0o755)).unwrap();
}
