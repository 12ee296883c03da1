//! Runs the fuzz targets of `crates/dev/fuzz` with libFuzzer, which mutates inputs guided by code coverage.

use std::path::Path;
use std::process::{Child, Command, Stdio};

use anyhow::{Context as _, Result, ensure};
use xtask::shell::{cargo, command, executable};
use xtask::soaks::record::Outcome;
use xtask::workspace;

use super::Part;

struct Target {
    /// Its name in the fuzz program.
    name: &'static str,
    /// How many inputs it must pass. Each number takes about five minutes.
    inputs: u64,
    /// Files and folders from which the first inputs are taken.
    seeds: &'static [&'static str],
}

const TARGETS: [Target; 12] = [
    Target { name: "yaml", inputs: 2_000_000, seeds: &["examples", "recipes", "crates/base/doc/tests/yaml.rs"] },
    Target { name: "node-sets", inputs: 400_000, seeds: &["crates/base/types/src/nodeset/tests.rs"] },
    Target {
        name: "templates",
        inputs: 200_000,
        seeds: &["crates/base/doc/tests/template.rs", "crates/base/doc/tests/common/render.rs"],
    },
    Target { name: "cloud-config", inputs: 700_000, seeds: &["crates/core/cloudinit/tests"] },
    Target { name: "serf", inputs: 2_000_000, seeds: &["crates/core/gossip/tests/fixtures"] },
    Target {
        name: "occopus",
        inputs: 400_000,
        seeds: &["crates/core/occopus/src/dump.rs", "crates/core/occopus/src/scalar.rs"],
    },
    Target { name: "sizes", inputs: 1_500_000, seeds: &["crates/base/types/src/size.rs"] },
    Target { name: "durations", inputs: 3_000_000, seeds: &["crates/base/doc/src/scalar.rs"] },
    Target { name: "dhcp", inputs: 3_000_000, seeds: &["crates/clients/netboot/tests/common/dhcp.txt"] },
    Target { name: "tftp", inputs: 3_000_000, seeds: &["crates/clients/netboot/tests/common/tftp.txt"] },
    Target { name: "lines", inputs: 90_000, seeds: &["crates/core/cloudinit/tests/common/lines.rs"] },
    Target { name: "archives", inputs: 9_000, seeds: &["crates/dev/fuzz/src/archives.rs"] },
];

/// Each uses one CPU.
pub(super) const TARGETS_AT_ONCE: usize = 2;
/// Longest input, and the limits for its processing time and memory.
const INPUT_BYTES_MAX: usize = 8 << 10;
const INPUT_SECONDS_MAX: usize = 5;
const MEMORY_MIB_MAX: usize = 512;

/// Makes the compiler insert the coverage counters that libFuzzer reads. Works with stable Rust.
const FLAGS: &str = "--cfg fuzzing -Cpasses=sancov-module -Cllvm-args=-sanitizer-coverage-level=4 \
                     -Cllvm-args=-sanitizer-coverage-inline-8bit-counters -Cllvm-args=-sanitizer-coverage-pc-table \
                     -Clink-dead-code -Cdebug-assertions";

pub(super) fn parts() -> Result<Vec<Part>> {
    let root = workspace::root().join("target/fuzz");
    let mut build = cargo(&[
        "build",
        "--release",
        "--package",
        "muster-fuzz",
        "--features",
        "libfuzzer",
        "--message-format=json-render-diagnostics",
        "--target-dir",
    ]);
    build.arg(&root).env("RUSTFLAGS", FLAGS);
    let program = executable(build, "muster-fuzz")?;

    let parts = TARGETS.into_iter().map(|target| {
        let program = program.clone();
        let folder = root.join(target.name);
        Part { name: target.name.to_owned(), run: Box::new(move |figures| run(&target, &program, &folder, figures)) }
    });
    Ok(parts.collect())
}

fn run(target: &Target, program: &Path, folder: &Path, figures: &mut Vec<String>) -> Result<Outcome> {
    let status = start(target, program, folder)?.wait()?;

    let log = folder.join("log");
    // The log may contain the parser's input, which need not be UTF-8.
    let reported = String::from_utf8_lossy(&fs_err::read(&log)?).into_owned();
    let inputs: Option<u64> = after(&reported, "stat::number_of_executed_units:").and_then(|text| text.parse().ok());
    figures.extend(inputs.map(|inputs| format!("inputs {inputs}")));

    ensure!(
        status.success(),
        "{name} fails with {}; {} says how\nhint: MUSTER_FUZZ_TARGET={name} {} INPUT runs it again",
        after(&reported, "Test unit written to").unwrap_or("its first inputs"),
        log.display(),
        program.display(),
        name = target.name
    );
    ensure!(
        inputs >= Some(target.inputs),
        "{} has ended before {} inputs; see {}",
        target.name,
        target.inputs,
        log.display()
    );
    Ok(Outcome::Passed)
}

/// The rest of the line after a label.
fn after<'t>(text: &'t str, label: &str) -> Option<&'t str> {
    text.split_once(label)?.1.lines().next().map(str::trim)
}

/// Inputs with new coverage are stored in `inputs`, and failing ones in `found`: the next run starts with both.
fn start(target: &Target, program: &Path, folder: &Path) -> Result<Child> {
    for name in ["inputs", "found"] {
        fs_err::create_dir_all(folder.join(name))?;
    }
    for (number, seed) in seeds(target)?.iter().enumerate() {
        fs_err::write(folder.join(format!("inputs/seed-{number}")), seed)?;
    }
    let log = fs_err::File::create(folder.join("log"))?;
    let options = [
        format!("-runs={}", target.inputs),
        format!("-max_len={INPUT_BYTES_MAX}"),
        format!("-timeout={INPUT_SECONDS_MAX}"),
        format!("-rss_limit_mb={MEMORY_MIB_MAX}"),
        "-print_final_stats=1".to_owned(),
        format!("-artifact_prefix={}/found/", folder.display()),
    ];
    let mut fuzz: Command = command(program, &options);
    fuzz.args(["inputs", "found"]).current_dir(folder).env("MUSTER_FUZZ_TARGET", target.name);
    fuzz.stdout(Stdio::null()).stderr(log.into_file()).spawn().with_context(|| format!("cannot start {}", target.name))
}

fn seeds(target: &Target) -> Result<Vec<Vec<u8>>> {
    let mut seeds = Vec::new();
    for path in workspace::files()? {
        if target.seeds.iter().any(|from| path.starts_with(from)) {
            let bytes = fs_err::read(workspace::root().join(&path))?;
            seeds.extend(pieces(&path, bytes));
        }
    }
    ensure!(!seeds.is_empty(), "no files with inputs for {}", target.name);
    Ok(seeds)
}

/// From tests, the text between quotes; from recorded packets, each packet, in hexadecimal; otherwise the whole file.
fn pieces(path: &Path, bytes: Vec<u8>) -> Vec<Vec<u8>> {
    let Ok(text) = str::from_utf8(&bytes) else { return vec![bytes] };
    match path.extension().and_then(|extension| extension.to_str()) {
        Some("rs") => text.split('"').map(|piece| piece.replace("\\n", "\n").into_bytes()).collect(),
        Some("txt") => text.lines().filter_map(|line| hexadecimal(line.rsplit(' ').next()?)).collect(),
        _ => vec![bytes],
    }
}

fn hexadecimal(text: &str) -> Option<Vec<u8>> {
    let pairs = text.as_bytes().chunks(2).map(|pair| u8::from_str_radix(str::from_utf8(pair).ok()?, 16).ok());
    pairs.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_target_has_inputs_to_begin_with() {
        for target in &TARGETS {
            assert!(seeds(target).unwrap().len() > 5, "{}", target.name);
        }
        let of = |path: &str, text: &str| pieces(Path::new(path), text.into());
        assert_eq!(of("a.rs", r#"f("a\nb");"#), [&b"f("[..], b"a\nb", b");"]);
        assert_eq!(of("a.txt", "packet 00ff\n# a comment\n"), [[0, 255]]);
        assert_eq!(of("a.yaml", "a: 1\n"), [b"a: 1\n"]);
    }

    #[test]
    fn the_log_tells_figures_and_findings() {
        let log =
            "==7== ERROR: libFuzzer: deadly signal\nartifact_prefix='f/'; Test unit written to f/crash-1\nstat::x: 5\n";
        assert_eq!(
            (after(log, "Test unit written to"), after(log, "stat::x:"), after(log, "stat::y:")),
            (Some("f/crash-1"), Some("5"), None)
        );
    }
}
