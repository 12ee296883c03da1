//! Measures commands that reach their controller by SSH, over a slow connection.

use std::io::{Read as _, Write as _};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::path::Path;
use std::sync::mpsc;
use std::thread::{sleep, spawn};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result};
use muster_testkit::SshHosts;
use xtask::setup;

use super::{Lab, SETTLING};
use crate::bench::measure::{median, milliseconds};

#[derive(Debug, clap::Args)]
pub(in crate::bench) struct Args {
    /// How often each command runs; the result is the median
    #[arg(long, default_value_t = 9, value_parser = clap::value_parser!(u8).range(1..))]
    runs: u8,
}

const HOSTS: u8 = 3;
const ONE_WAY: Duration = Duration::from_millis(25);
/// Longer than commands share a log-in.
const PAUSE: Duration = Duration::from_secs(5);
const COMMANDS: [(&str, &str); 3] =
    [("ssh HOST true", "ssh -F far_config far true"), ("status", "$MUSTER status"), ("up", "$MUSTER up")];

const METHOD: &str = "Method: three used hosts, one of which has the controller. A relay in front of its sshd delays each direction by \
    25 ms, and the first packet by one more round trip. Each command logs in anew, and `up` changes nothing.\n\nAim: twice as long as `ssh`.";

pub(in crate::bench) fn run(args: &Args, program: &Path) -> Result<String> {
    setup::ensure()?;
    let lab = lab(&fs_err::canonicalize(program)?)?;
    let mut times = [const { Vec::new() }; COMMANDS.len()];
    for _ in 0..args.runs {
        for ((_, line), times) in COMMANDS.iter().zip(&mut times) {
            sleep(PAUSE);
            times.push(lab.shell(line, HOSTS).success().elapsed);
        }
    }
    lab.shell("$MUSTER down --yes && $MUSTER context use local", HOSTS).success();
    sleep(PAUSE);

    let times = times.map(|times| median(times).unwrap_or_default());
    let rows = COMMANDS.iter().zip(times).map(|((name, _), time)| {
        format!("| `{name}` | {} | {:.2} |", milliseconds(time), time.div_duration_f64(times[0]))
    });
    let rows = rows.collect::<Vec<_>>().join("\n");
    Ok(format!("Medians of {} runs.\n\n| command | time | ratio |\n|---|--:|--:|\n{rows}\n\n{METHOD}", args.runs))
}

/// A cluster whose controller is on the host `far`.
fn lab(program: &Path) -> Result<Lab> {
    let mut lab = Lab::new(SshHosts::used(HOSTS, program), program);
    let near = fs_err::read_to_string(lab.hosts.config())?;
    let address = near.lines().find_map(|line| line.trim().strip_prefix("HostName ")).context("there is no host")?;
    let port = relay(format!("{address}:22"))?;
    let far = format!("Host far\n  HostName 127.0.0.1\n  Port {port}\n  HostKeyAlias {address}\n{near}");
    lab.sandbox.write("far_config", &far);
    let config = lab.sandbox.work().join("far_config").display().to_string();
    lab.sandbox = lab.sandbox.with_variable("MUSTER_SSH_CONFIG", config);
    lab.sandbox = lab.sandbox.with_variable("MUSTER_SUDO_PASSWORD", lab.hosts.password().to_owned());

    let ssh = "{ sudo_password: sudo }\nsecrets: { sudo: { command: printenv MUSTER_SUDO_PASSWORD } }";
    let group = format!("{{ hosts: ['a[1-{HOSTS}]'], files: {{ /etc/motd: Welcome }} }}");
    lab.sandbox.write("cluster.yaml", &format!("cluster: lab\nssh: {ssh}\ngroups: {{ node: {group} }}\n"));
    let steps = "$MUSTER up --yes && $MUSTER state move ssh://a1 --yes && \
                 $MUSTER context add far --server ssh://far && $MUSTER context use far && $MUSTER up";
    lab.shell(steps, HOSTS).success();
    sleep(SETTLING);
    Ok(lab)
}

/// Returns a port of the loopback interface that leads to `server`, until the process ends.
fn relay(server: String) -> Result<u16> {
    let listener = TcpListener::bind("127.0.0.1:0")?;
    let port = listener.local_addr()?.port();
    spawn(move || -> Result<()> {
        loop {
            let (client, _) = listener.accept()?;
            sleep(2 * ONE_WAY);
            let host = TcpStream::connect(&server)?;
            delay(client.try_clone()?, host.try_clone()?)?;
            delay(host, client)?;
        }
    });
    Ok(port)
}

fn delay(mut from: TcpStream, mut to: TcpStream) -> Result<()> {
    to.set_nodelay(true)?;
    let (sender, receiver) = mpsc::sync_channel::<(Instant, Vec<u8>)>(1024);
    spawn(move || -> Result<()> {
        let mut buffer = vec![0; 1 << 16];
        while let length @ 1.. = from.read(&mut buffer)? {
            sender.send((Instant::now() + ONE_WAY, buffer[..length].to_vec()))?;
        }
        Ok(())
    });
    spawn(move || -> Result<()> {
        for (due, bytes) in receiver {
            sleep(due.saturating_duration_since(Instant::now()));
            to.write_all(&bytes)?;
        }
        Ok(to.shutdown(Shutdown::Write)?)
    });
    Ok(())
}
