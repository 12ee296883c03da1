//! Many agents on few processors with other load: no running agent may be reported as failed.

use std::process::Command;
use std::time::Duration;

use muster_testkit::{Network, Running, count, figure, require_networks};
use nix::sys::signal::Signal;

use crate::agents::Program;

const PATIENCE: Duration = Duration::from_mins(5);
/// An agent that is paused this long must count as slow, not as failed.
const STOP: Duration = Duration::from_secs(5);
/// Pause between two of them.
const PAUSE: Duration = Duration::from_secs(1);
const FAILED: &str = "serf: EventMemberFailed: ";

fn start(number: usize) -> Running {
    let mut command = Program::Ours.command();
    // In the separate network, each agent has its own address and Serf's default ports.
    let (name, address) = (format!("n{number}"), format!("127.0.0.{number}"));
    command.args(["agent", "-node", &name, "-bind", &address, "-rpc-addr", &format!("{address}:7373")]);
    if number > 1 {
        // The first agent may be busy with the others for a while.
        command.args(["-retry-join", "127.0.0.1", "-retry-interval", "1s"]);
    }
    Running::start(command)
}

/// Waits until the agent has reported this many members.
fn knows(agent: &mut Running, members: usize) {
    let mut joined = 0;
    let last = agent.wait_line(PATIENCE, |line| {
        joined += usize::from(line.contains("serf: EventMemberJoin: "));
        joined == members
    });
    assert!(last.is_some(), "it ended after {joined} joins");
}

#[test]
#[ignore = "soak long"]
fn no_running_agent_is_declared_failed() {
    require_networks();
    let (size, loops, pauses) = count((30, 2, 2), (100, 8, 30));
    let network = Network::new();
    let _inside = network.enter();
    let mut first = start(1);
    knows(&mut first, 1);
    let mut agents: Vec<Running> = std::iter::once(first).chain((2..=size).map(start)).collect();
    knows(&mut agents[0], size - 1);
    agents[1..].iter_mut().for_each(|agent| knows(agent, size));

    let busy: Vec<Running> = (0..loops)
        .map(|_| {
            let mut command = Command::new("sh");
            command.args(["-c", "while :; do :; done"]);
            Running::start(command)
        })
        .collect();
    for stopped in 0..pauses {
        // Far from the previous one, so that each gets its turn.
        let agent = &agents[stopped * 37 % size];
        agent.signal(Signal::SIGSTOP);
        std::thread::sleep(STOP);
        agent.signal(Signal::SIGCONT);
        std::thread::sleep(PAUSE);
    }
    drop(busy);
    // Killed quickly enough that no agent reports another one as failed.
    let said: Vec<String> = agents.into_iter().map(|agent| agent.kill().stdout).collect();
    let lines = |part: &str| said.iter().flat_map(|said| said.lines()).filter(|line| line.contains(part)).count();
    let failed = lines(FAILED);
    let run = format!("{size}-agents-{loops}-busy-loops");
    figure(&format!("{run}:-pauses"), pauses);
    figure(&format!("{run}:-suspicions-refuted"), lines("Refuting a suspect message"));
    figure(&format!("{run}:-declared-failed"), failed);
    let reported: Vec<&str> = said.iter().flat_map(|said| said.lines()).filter(|line| line.contains(FAILED)).collect();
    assert!(reported.is_empty(), "running agents were reported as failed {failed} times:\n{}", reported.join("\n"));
}
