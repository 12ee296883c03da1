//! The first steps of a new user according to the README, with the complete output as a snapshot.

use muster_testkit::{Output, Sandbox, program, require_nodes};

/// The progress of the other nodes is the same, but its order varies.
const OTHERS: [&str; 4] = ["web-2", "web-3", "web-4", "web-5"];

struct Journey {
    sandbox: Sandbox,
    reported: String,
}

impl Journey {
    /// Runs a command as a user types it, and records its output.
    fn types(&mut self, line: &str) -> Output {
        let words: Vec<&str> = line.split_whitespace().skip(1).map(|word| word.trim_matches('\'')).collect();
        let output = self.sandbox.muster(&words);
        self.tell(&format!("$ {line}"));
        for text in [&output.stderr, &output.stdout] {
            // Whether it has to wait for an address, and whether its usual duration is shown, depends on milliseconds.
            let depends = |line: &str| line.contains("  the address of") || line.starts_with("This usually takes");
            let shown = text.lines().filter(|line| !is_progress_of_others(line) && !depends(line));
            shown.for_each(|line| self.tell(line.trim_end()));
        }
        self.tell(&format!("[exit {}]\n", output.code));
        output
    }

    fn edits(&mut self, name: &str, text: &str) {
        self.sandbox.write(name, text);
        self.tell(&format!("(edits {name})\n"));
    }

    fn tell(&mut self, line: &str) {
        self.reported.push_str(line);
        self.reported.push('\n');
    }
}

/// `  12 ms  web-2  booting`
fn is_progress_of_others(line: &str) -> bool {
    let mut words = line.split_whitespace();
    let begins = words.next().is_some_and(|word| word.starts_with(|first: char| first.is_ascii_digit()));
    begins && words.nth(1).is_some_and(|word| OTHERS.contains(&word))
}

#[test]
fn quickstart_edit_mistake_scale_crash_removal() {
    require_nodes();
    let file = fs_err::read_to_string(concat!(env!("CARGO_MANIFEST_DIR"), "/../../examples/quickstart.yaml")).unwrap();
    let mut journey = Journey { sandbox: Sandbox::new(program!()), reported: String::new() };
    journey.types("muster status");
    journey.edits("quickstart.yaml", &file);
    journey.types("muster up quickstart.yaml").success();
    journey.types("muster status").success();
    journey.types("muster exec web-1 -- hostname").success();
    journey.edits("quickstart.yaml", &file.replace("count: 3", "cuont: 4"));
    journey.types("muster up quickstart.yaml").exits(65);
    journey.edits("quickstart.yaml", &file.replace("count: 3", "count: 1..5"));
    journey.types("muster up quickstart.yaml").success();
    journey.types("muster scale web=4").success();
    journey.types("muster scale web=9").exits(65);
    journey.types("muster scale web=2").exits(64);
    journey.types("muster scale web=2 --yes --allow-destroy=2").success();
    // Simulates that the machine was switched off: no node runs, but no data is lost.
    let identity = fs_err::read(journey.sandbox.state().join("clusters/quickstart/local/shepherd.json")).unwrap();
    let identity: serde_json::Value = serde_json::from_slice(&identity).unwrap();
    let pid = nix::unistd::Pid::from_raw(identity["pid"].as_i64().unwrap().try_into().unwrap());
    nix::sys::signal::kill(pid, nix::sys::signal::Signal::SIGKILL).unwrap();
    journey.reported += "(the machine crashes)\n\n";
    journey.types("muster status").exits(1);
    journey.types("muster up quickstart.yaml").success();
    journey.types("muster down").exits(64);
    journey.types("muster down --yes").success();
    journey.types("muster ls").success();
    let mut settings = insta::Settings::clone_current();
    settings.add_filter(r" *\b\d+(\.\d)? (ms|s|min)\b", " [time]");
    settings.add_filter(r" +\(usually \[time\]\)", "");
    // The width of columns depends on their content.
    settings.add_filter(r"\[time\] {3,}", "[time]  ");
    settings.add_filter(r"(TOOK|SINCE) +WHY", "$1  WHY");
    // Machines are created at the same time, and get their addresses in any order.
    settings.add_filter(r"10\.77\.0\.\d", "[address]");
    settings.add_filter(r"machine [a-z0-9-]+-[0-9a-f]{8}", "machine [id]");
    settings.add_filter(r"/[^\s]*/work/", "/work/");
    settings.set_snapshot_path("../snapshots");
    settings.bind(|| insta::assert_snapshot!("journey", journey.reported));
}
