//! Measures a sweep of a script over small files, compared with GNU parallel.

use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use muster_testkit::{Sandbox, guide, wait_for};
use nix::sys::signal::Signal;

use super::best;

#[derive(Debug, clap::Args)]
pub(in crate::bench) struct Args {
    /// Number of files
    #[arg(long, default_value_t = 2000)]
    files: u32,
    /// How often each is measured; the result is the median
    #[arg(long, default_value_t = 3)]
    runs: u32,
}

const LIMIT: Duration = Duration::from_mins(10);
const SCRIPT: &str = "#!/bin/sh\nread -r line <\"$1\"\necho \"$line\"\n";
const SUBMIT: &str = r#"muster task submit --each-line names --input analyse --input "file://$PWD/in/{{.}}:sample""#;
const METHOD: &str = "Method: a script of the shell reads one small file and prints its line, for two files at a time on this \
    machine. Muster sends the script with the task, and gives each run a new folder with the script and a copy of its input; it \
    keeps outcome and output in the queue. GNU parallel reads the files in place, and keeps the output with `--results`. In the \
    last row, Muster also stores a file of each run in a folder, by a process of its own. Each time is that of the commands, from \
    submission to the end.";

pub(in crate::bench) fn run(args: &Args, program: &Path) -> Result<String> {
    let sandbox = Sandbox::new(program);
    let shell = |script: &str| guide::shell(&sandbox, script).wait_within(LIMIT);
    let version = shell("parallel --version").stdout;
    let version = version.lines().next().unwrap_or_default();
    ensure!(
        version.starts_with("GNU parallel"),
        "GNU parallel is not installed; Debian has it in the package `parallel`"
    );

    let names: Vec<String> = (1..=args.files).map(|number| format!("sample-{number}")).collect();
    for name in &names {
        sandbox.write(&format!("in/{name}"), &format!("{name}\n"));
    }
    sandbox.write("names", &format!("{}\n", names.join("\n")));
    sandbox.write("analyse", SCRIPT);
    shell("chmod +x analyse").success();
    let serving = sandbox.start(&["serve", "--listen", "127.0.0.1:0"]);
    let worker = sandbox.start(&["worker", "--cpus", "2"]);
    wait_for("the worker", LIMIT, || worker.stderr().contains("Ready for tasks").then_some(()));

    // `results` must print the lines of all files.
    let measure = |sweep: &str, results: &str| {
        best(args.runs, || {
            shell("rm -rf out; mkdir out").success();
            let start = Instant::now();
            shell(sweep).success();
            let took = start.elapsed();
            shell(&format!("diff <({results} | sort) <(sort names)")).success();
            Ok(took)
        })
    };
    let own = measure(&format!("{SUBMIT} -- ./analyse sample; muster task wait last"), "muster task logs last")?;
    let peer =
        measure("parallel -j2 --results out ./analyse in/{} :::: names", "find out -name stdout -exec cat {} +")?;
    let output = r#"--output "result:file://$PWD/out/{{.}}" -- sh -c './analyse sample >result'"#;
    let stored = measure(&format!("{SUBMIT} {output}; muster task wait last"), "find out -type f -exec cat {} +")?;
    for running in [worker, serving] {
        running.signal(Signal::SIGTERM);
        running.wait();
    }

    let rate = |took: Duration| format!("{:.0}/s", f64::from(args.files) / took.as_secs_f64());
    Ok(format!(
        "{} files; medians of {} runs.\n\n| | items |\n|---|--:|\n| muster | {} |\n| {version} | {} |\n\
         | muster, with an output file | {} |\n\nThe sweep runs at {:.2} times the rate of GNU parallel.\n\n{METHOD}\n\n\
         Aim: twice the rate of GNU parallel.",
        args.files,
        args.runs,
        rate(own),
        rate(peer),
        rate(stored),
        peer.div_duration_f64(own)
    ))
}
