//! `cargo xtask dist`: builds the release files from this commit into `target/dist`.

use std::path::PathBuf;

use anyhow::{Context as _, Result, bail};
use muster_dist::{Architecture, Release};
use nix::sys::stat::{Mode, umask};
use xtask::out::say;
use xtask::shell::{cargo, command, executable, read};
use xtask::{setup, workspace};

use crate::bench;

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// The architecture, `x86_64` or `aarch64`; default: that of this machine. Another one needs `rustup target add`
    #[arg(long, value_name = "ARCHITECTURE", value_parser = Architecture::named)]
    target: Option<Architecture>,
    /// Package this program instead of building one
    #[arg(long, value_name = "PATH")]
    program: Option<PathBuf>,
    /// Output folder
    #[arg(long, value_name = "FOLDER", default_value = "target/dist")]
    out: PathBuf,
    /// Sign the checksums with this key of gpg: its fingerprint, or a part of its name
    #[arg(long, value_name = "KEY")]
    sign: Option<String>,
}

pub(crate) fn run(args: Args) -> Result<()> {
    if !setup::is_there("rpmbuild") {
        say("will install with apt: rpm");
        setup::install(&["rpm"])?;
    }
    // The modes of folders become part of the packages.
    umask(Mode::from_bits_truncate(0o022));
    args.sign.as_deref().map(muster_dist::check_key).transpose()?;
    let folder = workspace::root().join(args.out);
    muster_dist::reserve(&folder, &crate::stamp::commit()?)?;
    let gaps = gaps(args.sign.is_some())?;
    let own = Architecture::own()?;
    let architecture = args.target.unwrap_or(own);
    let program = match args.program {
        Some(program) => program,
        None if architecture == own => bench::build()?,
        None => cross_build(architecture)?,
    };
    if let Some(fault) = muster_provider::program_fault(&fs_err::read(&program)?, architecture.kernel) {
        bail!("{} {fault}\nhint: check --program and --target, and unset RUSTFLAGS", program.display());
    }
    let own_program = if architecture == own { program.clone() } else { bench::build()? };
    let root = workspace::root();
    // The commit's time makes the build reproducible.
    let time = read(command("git", &["log", "-1", "--format=%ct"]))?.trim().parse().context("git knows its time")?;
    let release = Release {
        program: &program,
        architecture,
        own_program: &own_program,
        root: &root,
        version: env!("CARGO_PKG_VERSION"),
        time,
        compressor: "xz",
    };
    let mut files = release.write(&folder)?;
    files.extend(args.sign.map(|key| muster_dist::sign(&folder, &key)).transpose()?);
    for path in files {
        let size = fs_err::metadata(&path)?.len();
        say(&format!("{:>9} KiB  {}", size.div_ceil(1024), path.display()));
    }
    for gap in gaps {
        say(&format!("warning: {gap}"));
    }
    Ok(())
}

/// What is not verified about the release.
fn gaps(is_signed: bool) -> Result<Vec<String>> {
    let mut gaps: Vec<String> = xtask::soaks::stale::list()?.iter().map(|line| format!("soak {line}")).collect();
    if !xtask::lint::advisories()? {
        gaps.push("advisories are NOT checked: their database cannot be downloaded".to_owned());
    }
    if crate::stamp::commit()?.ends_with('+') {
        gaps.push("the checkout has uncommitted changes".to_owned());
    }
    if fs_err::read_to_string(workspace::root().join("CHANGELOG.md"))?.contains("\n## Unreleased") {
        gaps.push("the changelog has the heading \"Unreleased\"".to_owned());
    }
    if !is_signed {
        gaps.push("the files are not signed; add `--sign KEY`".to_owned());
    }
    Ok(gaps)
}

/// Builds with Debian's cross compiler, which also compiles the libraries that are written in C.
pub(crate) fn cross_build(architecture: Architecture) -> Result<PathBuf> {
    let (target, compiler) = (architecture.target(), format!("{}-linux-gnu-gcc", architecture.kernel));
    if !setup::is_there(&compiler) {
        let gcc = format!("gcc-{}-linux-gnu", architecture.kernel.replace('_', "-"));
        let libc = format!("libc6-dev-{}-cross", architecture.debian);
        say(&format!("will install with apt: {gcc} {libc}"));
        setup::install(&[&gcc, &libc])?;
    }
    let mut build = cargo(&["build", "--locked", "--release", "--package", "muster", "--target", &target]);
    build.args([
        "--message-format=json-render-diagnostics",
        "--config",
        &format!("target.{target}.linker='{compiler}'"),
    ]);
    executable(build, "muster").with_context(|| format!("cannot build for {target}\nhint: rustup target add {target}"))
}
