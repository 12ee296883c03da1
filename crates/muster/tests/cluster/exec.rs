//! `muster exec` on a real cluster: input, output, arguments, background processes, nodes that stop, and how text from
//! others is shown on a terminal.

use std::ffi::{OsStr, OsString};
use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::os::unix::ffi::OsStringExt as _;
use std::process::{Output, Stdio};

use muster_testkit::{PATIENCE, Sandbox, program, require_nodes, wait_for};

#[test]
#[ignore = "soak long"]
fn commands_get_what_they_are_given_and_nodes_are_accounted_for() {
    require_nodes();
    let sandbox = Sandbox::new(program!());
    sandbox.write("cluster.yaml", "cluster: ex\ngroups:\n  web: { count: 3 }\n");
    sandbox.muster(&["up"]).success();
    every_node_gets_the_whole_input(&sandbox);
    a_loop_keeps_the_lines_that_a_command_does_not_read(&sandbox);
    arguments_are_as_long_and_odd_as_linux_takes(&sandbox);
    output_is_kept_without_holes(&sandbox);
    events_have_the_output_and_the_exit_code(&sandbox);
    a_reader_that_has_enough_is_no_nodes_fault(&sandbox);
    a_process_that_stays_may_go_on_printing(&sandbox);
    tags_hold_any_text_and_rows_stay_rows(&sandbox);
    nodes_that_go_are_told_as_such(&sandbox);
    sandbox.muster(&["down", "--yes"]).success();
}

fn with_input(sandbox: &Sandbox, words: &[&str], input: &[u8]) -> Output {
    let mut command = sandbox.command(words);
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = command.spawn().unwrap();
    let mut stdin = child.stdin.take().unwrap();
    // A command that ends early closes its input.
    stdin.write_all(input).ok();
    drop(stdin);
    child.wait_with_output().unwrap()
}

fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

fn every_node_gets_the_whole_input(sandbox: &Sandbox) {
    // More than all buffers can hold. One node ends early, and the last one starts after the others have ended.
    let input: Vec<u8> = (0..600_000_u32).flat_map(|number| format!("{number:08}\n").into_bytes()).collect();
    let script = "test $(hostname) = web-2 && exit 7; md5sum";
    let sum = text(&with_input(sandbox, &["exec", "web-1", "--", "md5sum"], &input).stdout);
    for fanout in ["64", "1"] {
        let output = with_input(sandbox, &["exec", "--parallel", fanout, "*", "--", "sh", "-c", script], &input);
        let mut lines: Vec<String> = text(&output.stdout).lines().map(str::to_owned).collect();
        lines.sort();
        assert_eq!(lines, [format!("web-1  {}", sum.trim_end()), format!("web-3  {}", sum.trim_end())]);
        assert_eq!(output.status.code(), Some(3), "{}", text(&output.stderr));
    }
    let output = with_input(sandbox, &["exec", "--json", "web-[1-2]", "--", "cat"], b"one\n");
    let document: serde_json::Value = serde_json::from_slice(&output.stdout).unwrap();
    assert_eq!((&document["nodes"][0]["stdout"], &document["nodes"][1]["stdout"]), (&"one\n".into(), &"one\n".into()));
    let output = with_input(sandbox, &["exec", "--no-stdin", "*", "--", "wc", "-c"], b"one\n");
    assert_eq!(text(&output.stdout).matches("  0\n").count(), 3);
}

fn a_loop_keeps_the_lines_that_a_command_does_not_read(sandbox: &Sandbox) {
    let nodes = sandbox.write("nodes", "web-1\nweb-2\nweb-3\n");
    let program = sandbox.program().to_str().unwrap();
    let script = format!("while read -r node; do {program} exec \"$node\" -- hostname; done");
    // Starts a shell instead of the program, as the same user with the same environment.
    let own = sandbox.command::<&str>(&[]);
    let mut words: Vec<&OsStr> = std::iter::once(own.get_program()).chain(own.get_args()).collect();
    words.pop();
    words.extend(["sh", "-c", &script].map(OsStr::new));
    let environment = own.get_envs().filter_map(|(name, value)| Some((name, value?)));
    let mut command = std::process::Command::new(words[0]);
    command.args(&words[1..]).env_clear().envs(environment).current_dir(sandbox.work());
    let output = command.stdin(fs_err::File::open(nodes).unwrap().into_parts().0).output().unwrap();
    assert_eq!(text(&output.stdout), "web-1\nweb-2\nweb-3\n", "{}", text(&output.stderr));
}

fn arguments_are_as_long_and_odd_as_linux_takes(sandbox: &Sandbox) {
    let words = |words: &[&str]| words.iter().map(OsString::from).collect::<Vec<_>>();
    let mut long = words(&["exec", "web-[1-2]", "--", "sh", "-c", "echo $#; printf %s \"$1\" | od -An -tx1", "sh"]);
    long.push(OsString::from_vec(b"caf\xe9".to_vec()));
    long.extend((0..100_000).map(|number| OsString::from(number.to_string())));
    let output = sandbox.muster(&long).success();
    assert_eq!(output.stdout.matches("  100001\n").count(), 2, "{}", output.stdout);
    assert_eq!(output.stdout.matches("   63 61 66 e9\n").count(), 2, "{}", output.stdout);
}

fn output_is_kept_without_holes(sandbox: &Sandbox) {
    let script = "yes 'ein Löffel für' | head -c 1500000; echo; yes short | head -c 3000; echo tail";
    let kept = sandbox.muster(&["exec", "--json", "web-1", "--", "sh", "-c", script]).success().json();
    let (stdout, truncated) = (kept["nodes"][0]["stdout"].as_str().unwrap(), &kept["nodes"][0]["truncated"]);
    let whole = "ein Löffel für\n".repeat(100_000);
    assert!(whole.starts_with(stdout) && stdout.len() > 1_048_570 && *truncated == true, "{} bytes", stdout.len());
    // A line that never ends must not take quadratic time, and is printed in pieces.
    let script = "head -c 20000000 /dev/zero | tr '\\0' x";
    let output = sandbox.muster(&["exec", "web-[1-2]", "--", "sh", "-c", script]).success();
    let pieces: String = output.stdout.lines().map(|line| &line["web-1  ".len()..]).collect();
    assert!(pieces == "x".repeat(40_000_000), "{} bytes", pieces.len());
    assert!(output.stdout.lines().all(|line| line.starts_with("web-")));
    // Control characters are escaped if several nodes share the terminal.
    let output = sandbox.muster(&["exec", "web-[1-2]", "--", "printf", "a\\rb\\033[2J\\r\\n"]).success();
    assert_eq!(output.stdout.matches("  a\\rb\\x1b[2J\n").count(), 2, "{}", output.stdout);
    let output = sandbox.muster(&["exec", "web-1", "--", "printf", "a\\rb\\033[2J\\r\\n"]).success();
    assert_eq!(output.stdout, "a\rb\x1b[2J\r\n");
}

fn events_have_the_output_and_the_exit_code(sandbox: &Sandbox) {
    let events =
        sandbox.muster(&["exec", "--jsonl", "web-1", "--", "sh", "-c", "echo hi; exit 4"]).exits(4).json_lines();
    assert_eq!((&events[0]["text"], &events[1]["code"]), (&"hi".into(), &4.into()));
}

fn a_reader_that_has_enough_is_no_nodes_fault(sandbox: &Sandbox) {
    let mut command = sandbox.command(&["exec", "*", "--", "yes"]);
    let mut child = command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    let mut line = String::new();
    BufReader::new(child.stdout.take().unwrap()).read_line(&mut line).unwrap();
    assert!(line.ends_with("  y\n"), "{line}");
    let mut reported = String::new();
    child.stderr.take().unwrap().read_to_string(&mut reported).unwrap();
    assert_eq!((reported.as_str(), child.wait().unwrap().code()), ("", Some(141)));
}

fn a_process_that_stays_may_go_on_printing(sandbox: &Sandbox) {
    let script = "(until test -e /srv/go; do sleep 0.01; done; head -c 300000 /dev/zero; echo on > /srv/went) & exit 3";
    sandbox.muster(&["exec", "web-1", "--", "sh", "-c", script]).exits(3);
    sandbox.muster(&["exec", "web-1", "--", "touch", "/srv/go"]).success();
    wait_for("the process to go on", PATIENCE, || {
        (sandbox.muster(&["exec", "web-1", "--", "test", "-s", "/srv/went"]).code == 0).then_some(())
    });
}

fn tags_hold_any_text_and_rows_stay_rows(sandbox: &Sandbox) {
    let values = ["role=db,main", "place=Zürich", "note=one\nweb-9  alive\u{1b}[2J\u{202e}"];
    for value in values {
        sandbox.muster(&["gossip", "tags", "web-1", "--set", value]).success();
    }
    let tags = sandbox.muster(&["gossip", "tags", "web-1"]).success().stdout;
    assert!(tags.contains(r#"note="one\nweb-9  alive\x1b[2J\u{202e}" place=Zürich role="db,main""#), "{tags}");
    assert_eq!(tags.lines().count(), 2, "{tags}");
    for asked in [r#"role="db,main""#, "role=db,main", "place=Z?rich", r#"note="one\nweb-9  alive\x1b[2J\u{202e}""#] {
        // Tags are spread by the gossip.
        let found = wait_for("the tag", PATIENCE, || {
            Some(sandbox.muster(&["gossip", "members", asked])).filter(|found| found.code == 0)
        });
        assert_eq!(found.stdout.lines().count(), 2, "{asked}: {}", found.stdout);
    }
    assert_eq!(sandbox.muster(&["gossip", "members"]).success().stdout.lines().count(), 4);
}

fn nodes_that_go_are_told_as_such(sandbox: &Sandbox) {
    // All processes get SIGTERM at once. If the command ended before the agent, its own status would be reported.
    let mut running = sandbox.start(&["exec", "web-1", "--", "sh", "-c", "trap '' TERM; echo up; exec sleep 1000"]);
    running.wait_line(PATIENCE, |line| line.trim_end() == "up").unwrap();
    sandbox.muster(&["node", "stop", "web-1"]).success();
    let reported = running.wait().exits(255).stderr;
    assert!(reported.contains("web-1 disconnected before the command finished"), "{reported}");
    let reported = sandbox.muster(&["exec", "*", "--", "true"]).exits(3).stderr;
    assert!(
        reported.contains("web-1 is stopped: `muster node start web-1`") && reported.contains("2 of 3 succeeded"),
        "{reported}"
    );
    for command in [&["logs", "web-1"][..], &["gossip", "info", "web-1"]] {
        let reported = sandbox.muster(command).exits(69).stderr;
        assert!(reported.contains("web-1 is stopped") && reported.contains("muster node start web-1"), "{reported}");
    }
}
