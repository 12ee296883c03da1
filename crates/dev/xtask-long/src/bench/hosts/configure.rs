//! Measures one job on existing hosts, files and accounts, with `up`, `play`, pyinfra, Ansible with Mitogen, and `cfengine3`.

use std::fmt::Write as _;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use muster_testkit::{Output, SshHosts};
use serde_json::{Map, Value, json};
use xtask::out::say;
use xtask::setup;

use super::Lab;
use super::cfengine::{self, RUN_AGENTS};
use crate::bench::measure::{median, milliseconds};
use crate::bench::tasks::interpreter;

#[derive(Debug, clap::Args)]
pub(in crate::bench) struct Args {
    /// Number of hosts
    #[arg(long, default_value_t = 10, value_parser = clap::value_parser!(u8).range(2..=240))]
    hosts: u8,
    /// Number of files
    #[arg(long, default_value_t = 20, alias = "tasks", value_parser = clap::value_parser!(u8).range(1..))]
    files: u8,
    /// How often each tool is measured; the result is the median
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u8).range(1..))]
    runs: u8,
}

const LIBRARIES: [&str; 3] = ["ansible-core==2.18.19", "mitogen==0.3.54", "pyinfra==3.10.0"];
const SITE_HOSTS: u8 = 2;
const ACCOUNTS: [&str; 3] = ["user1", "user2", "user3"];
/// Each with the content of the first file.
const STEPS: [(&str, &str); 4] = [
    ("first run", "old"),
    ("after one edit", "new"),
    ("without changes", "new"),
    ("after an edit with a reload", RELOADED),
];

/// With this content, a command follows the files.
const RELOADED: &str = "reloaded";

const UP: &str = "$MUSTER up";
const PYINFRA: &str =
    "$PYTHON -m pyinfra -y --parallel $N --data ssh_config_file=$CONFIG $(seq -s , -f a%g $N) deploy.py";
const MITOGEN: &str = "ansible-playbook -e mitogen_ssh_compression=false -i $(seq -s , -f n%g $N) site.yml";
const PLAY: &str = "$MUSTER play '*' site.yml";
const PLAIN_PLAY: &str = "ANSIBLE_STRATEGY=linear $MUSTER play '*' site.yml";

const METHOD: &str = "Method: each run of a tool gets new hosts with a real sshd, which share this machine's processors. The tools take \
    turns, and the files and accounts are read back after each step. The first `up` also sends the program, and starts and enrols the \
    agents. Its edit is a rollout with a health check; the peers change all hosts at once, and check nothing. pyinfra 3.10 skips its \
    search for changes (`-y`). Ansible 2.18 has Mitogen 0.3.54 without compression and a fork for each host, and neither gathers facts nor searches for \
    Python. CFEngine 3.21 is installed beforehand, and `cf-serverd` runs on each host. `cf-runagent --background` starts all agents \
    at once, without locks or a splay time. Each fetches the job from a hub and applies it in one run, with a minimal policy in place \
    of the standard one, and creates no homes. With a reload, the first node is watched for five seconds. For the example, the peers log in as root to the hosts that `up` has \
    configured, and run a trivial command for downloads, repositories, holds and masks.\n\nAims: 3, 15 and 100 times as fast as the faster of pyinfra and Ansible for the first run, an edit and no change; \
    an edit 3 times as fast as CFEngine; 30 MiB.";
const PLAY_METHOD: &str = "Method: the first run of the playbook of [configure](#configure), with the same Ansible and settings. The \
    agents run already. Without Mitogen, it is measured once.\n\nAim: as fast as Ansible with Mitogen.";

pub(in crate::bench) fn run(args: &Args, program: &Path) -> Result<String> {
    setup::ensure()?;
    interpreter("configure-1", &LIBRARIES)?;
    setup::cfengine()?;
    let site = site(args, program)?;
    // The speed of a shared machine drifts within minutes, so the closest peer runs directly after Muster.
    let [own, agents, pyinfra, mitogen] = medians(args, program, [UP, RUN_AGENTS, PYINFRA, MITOGEN], STEPS.len())?;
    let mut text = args.title()
        + "| | `muster up` | pyinfra | Ansible with Mitogen | faster of these / muster | CFEngine | CFEngine / muster |\n\
           |---|--:|--:|--:|--:|--:|--:|\n";
    for (step, (name, _)) in STEPS.iter().enumerate() {
        let times = [own[step], pyinfra[step], mitogen[step]].map(milliseconds).join(" | ");
        let ratio = pyinfra[step].min(mitogen[step]).div_duration_f64(own[step]);
        let of_cfengine = format!("{} | {:.1}", milliseconds(agents[step]), agents[step].div_duration_f64(own[step]));
        writeln!(text, "| {name} | {times} | {ratio:.1} | {of_cfengine} |")?;
    }
    Ok(format!("{text}{site}\n{METHOD}"))
}

pub(in crate::bench) fn play(args: &Args, program: &Path) -> Result<String> {
    let [own, theirs] = medians(args, program, [PLAY, MITOGEN], 1)?.map(|times| times[0]);
    let plain = measure(args, program, PLAIN_PLAY, 1)?[0];
    let mut text = args.title() + "| | time | compared with the first |\n|---|--:|--:|\n";
    for (name, time) in [
        ("Ansible with Mitogen, over SSH", theirs),
        ("`muster play` with Mitogen", own),
        ("`muster play` without it", plain),
    ] {
        writeln!(text, "| {name} | {} | {:.2} |", milliseconds(time), time.div_duration_f64(theirs))?;
    }
    Ok(format!("{text}\n{PLAY_METHOD}"))
}

/// For each tool, the median of each step.
fn medians<const N: usize>(args: &Args, program: &Path, lines: [&str; N], steps: usize) -> Result<[Vec<Duration>; N]> {
    setup::ensure()?;
    // The network of the hosts has no route to the packages.
    interpreter("configure-1", &LIBRARIES)?;
    let mut all = [const { Vec::new() }; N];
    for _ in 0..args.runs {
        for (line, runs) in lines.iter().zip(&mut all) {
            runs.push(measure(args, program, line, steps)?);
        }
    }
    Ok(all.map(|runs| (0..steps).filter_map(|step| median(runs.iter().map(|run| run[step]).collect())).collect()))
}

fn measure(args: &Args, program: &Path, line: &str, steps: usize) -> Result<Vec<Duration>> {
    let lab = Lab::new(SshHosts::new(args.hosts, 0), &fs_err::canonicalize(program)?);
    let shell = shell_with_peers(&lab, args.hosts)?;
    if [PLAY, PLAIN_PLAY].contains(&line) {
        lab.up(args.hosts);
    }
    if line == RUN_AGENTS {
        cfengine::start_servers(&lab, args.hosts)?;
    }

    let mut times = Vec::new();
    for (name, first) in &STEPS[..steps] {
        let content = args.write_job(&lab, first);
        let took = shell(line).elapsed;
        say(&format!("{name}, {}: {line}", milliseconds(took)));
        times.push(took);
        let script = format!("id {} >/dev/null && cat /etc/bench-*", ACCOUNTS.join(" "));
        for host in (1..=args.hosts).map(|number| format!("a{number}")) {
            ensure!(lab.hosts.run(&host, &script) == content, "{host} has other files after `{line}`");
        }
    }
    Ok(times)
}

fn shell_with_peers(lab: &Lab, hosts: u8) -> Result<impl Fn(&str) -> Output> {
    let python = interpreter("configure-1", &LIBRARIES)?;
    let environment = python.ancestors().nth(2).context("the interpreter is in an environment")?.display();
    let settings = format!(
        "unset MUSTER_ROLLOUT_WATCH; export PYTHON={environment}/bin/python PATH=$PWD/bin:$PATH LC_ALL=C.UTF-8 ANSIBLE_FORKS=$N ANSIBLE_SSH_ARGS=\"-F $CONFIG\" \
         ANSIBLE_PYTHON_INTERPRETER=/usr/bin/python3 ANSIBLE_STRATEGY=mitogen_linear \
         ANSIBLE_STRATEGY_PLUGINS=$(echo {environment}/lib/*/site-packages/ansible_mitogen/plugins/strategy)"
    );
    let shell = move |line: &str| lab.shell(&format!("{settings}; {line}"), hosts).success();
    lab.sandbox.write("bin/ansible-playbook", "#!/bin/sh\nexec \"$PYTHON\" -m ansible playbook \"$@\"\n");
    shell(&format!("chmod +x bin/*; $PYTHON -m compileall -qq {environment}/lib; sync"));
    Ok(shell)
}

/// A run without changes of the example `intranet`, on used hosts.
fn site(args: &Args, program: &Path) -> Result<String> {
    let program = &fs_err::canonicalize(program)?;
    let lab = Lab::new(SshHosts::used(SITE_HOSTS, program), program);
    let shell = shell_with_peers(&lab, SITE_HOSTS)?;
    lab.hosts.prepare_intranet(SITE_HOSTS, &lab.sandbox);
    lab.sandbox.write("peers.py", include_str!("site.py"));
    shell("$MUSTER up --yes && $MUSTER file render --node web-1 --show-secrets | $PYTHON peers.py");
    let key = fs_err::read_to_string(lab.hosts.key().with_extension("pub"))?;
    for number in 1..=SITE_HOSTS {
        lab.hosts
            .run(&format!("a{number}"), &format!("mkdir -p /root/.ssh; echo '{key}' >>/root/.ssh/authorized_keys"));
        // pyinfra knows the same algorithm only by its earlier name.
        let rename = "sed -i 's/$/@libssh.org/' /etc/ssh/sshd_config.d/speed.conf; systemctl restart ssh";
        lab.hosts.run(&format!("a{number}"), rename);
    }

    let lines = [UP.to_owned(), format!("{PYINFRA} --user root"), format!("{MITOGEN} --user root")];
    let mut times = [const { Vec::new() }; 3];
    for _ in 0..args.runs {
        for (line, times) in lines.iter().zip(&mut times) {
            times.push(shell(line).elapsed);
        }
    }
    // No peer has changed anything that the file describes.
    shell("$MUSTER plan --detailed-exitcode");
    let [own, pyinfra, mitogen] = times.map(|times| median(times).unwrap_or_default());
    let peak = lab
        .hosts
        .run("a1", "awk '/^VmHWM/ { print int($2 / 1024) }' /proc/$(systemctl show -P MainPID muster-agent)/status");
    let times = [own, pyinfra, mitogen].map(milliseconds).join(" | ");
    let ratio = pyinfra.min(mitogen).div_duration_f64(own);
    Ok(format!(
        "| the example `intranet` on {SITE_HOSTS} used hosts, without changes | {times} | {ratio:.1} | | |\n\nThe agent's peak of memory for that site is {} MiB.\n",
        peak.trim()
    ))
}

impl Args {
    fn title(&self) -> String {
        let Self { hosts, files, runs } = self;
        format!("{files} files and {} accounts on {hosts} hosts; medians of {runs} runs.\n\n", ACCOUNTS.len())
    }

    /// Writes the job for each tool, and returns the content of all files.
    fn write_job(&self, lab: &Lab, first: &str) -> String {
        let (mut files, mut tasks, mut all) = (Map::new(), Vec::new(), String::new());
        let mut deploy = vec!["from io import StringIO\nfrom pyinfra.operations import files, server".to_owned()];
        for number in 0..self.files {
            let path = format!("/etc/bench-{number:03}");
            let text = format!("setting {number} is {}\n", if number == 0 { first } else { "fixed" });
            tasks.push(json!({ "copy": { "dest": path, "content": text } }));
            deploy.push(format!("files.put(src=StringIO({text:?}), dest={path:?}, create_remote_dir=False)"));
            all += &text;
            files.insert(path, Value::from(text));
        }
        tasks.extend(ACCOUNTS.map(|name| json!({ "user": { "name": name } })));
        deploy.extend(ACCOUNTS.map(|name| format!("server.user(user={name:?}, create_home=True)")));

        let reloads = Vec::from_iter((first == RELOADED).then_some("/usr/bin/true"));
        cfengine::publish(lab, &json!({ "files": files, "accounts": ACCOUNTS, "reloads": reloads }));

        let mut group = json!({
            "hosts": [format!("a[1-{}]", self.hosts)],
            "files": files,
            "cloud_init": { "users": ACCOUNTS.map(|name| json!({ "name": name })) },
            "health": { "command": "test -s /etc/bench-000" },
        });
        if first == RELOADED {
            group["cloud_init"]["muster"] =
                json!({ "reload": [{ "name": "app", "files": ["/etc/bench-000"], "command": "true" }] });
            tasks.push(json!({ "command": "true" }));
            deploy.push("server.shell(commands=['true'])".to_owned());
        }
        let ssh = json!({ "config": lab.hosts.config() });
        let cluster = json!({ "cluster": "lab", "ssh": ssh, "groups": { "all-hosts": group } });
        lab.sandbox.write("cluster.yaml", &cluster.to_string());
        lab.sandbox.write("site.yml", &json!([{ "hosts": "all", "gather_facts": false, "tasks": tasks }]).to_string());
        lab.sandbox.write("deploy.py", &deploy.join("\n"));
        all
    }
}
