//! Runs agents of one kind in a separate network, and reads events from their RPC interface.

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::net::Ipv4Addr;
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, bail, ensure};
use futures_util::future::try_join_all;
use muster_serf::rpc::address::Address;
use muster_serf::rpc::client::{Client, ClientError, StreamRecord};
use muster_serf::rpc::types::{Query, UserEvent};
use muster_stdx::{OnError, Supervisor};
use muster_testkit::{Network, Running};
use tokio::sync::mpsc;

use super::idle_usage::{Rest, Usage};

/// Much longer than any measured operation.
const PATIENCE: Duration = Duration::from_mins(2);
/// The size of the buffer for unprocessed events.
const HEARD_MAX: usize = 64 * 1024;
/// The size of the payload in Serf's own guide.
const PAYLOAD: &[u8] = b"thirty-two bytes, as many as so.";

/// An agent program and the network for its agents, which use 127.0.0.1 and so on with Serf's standard ports.
pub(super) struct Kind {
    pub(super) name: &'static str,
    program: Vec<OsString>,
    network: Network,
}

impl Kind {
    pub(super) fn new(name: &'static str, program: Vec<OsString>) -> Self {
        Self { name, program, network: Network::new() }
    }
}

pub(super) struct Fleet<'kind> {
    kind: &'kind Kind,
    agents: Vec<Agent>,
    heard: mpsc::Receiver<Heard>,
    tells: mpsc::Sender<Heard>,
    listeners: Supervisor,
    /// Event names are numbered, so that they cannot be confused.
    sent: u32,
    /// The index of the agent that was killed.
    killed: Option<usize>,
}

struct Agent {
    running: Running,
    control: Client,
}

/// An event reported by an agent.
#[derive(Debug)]
struct Heard {
    at: Instant,
    by: usize,
    what: What,
}

#[derive(Debug, PartialEq, Eq)]
enum What {
    Joined(String),
    Failed(String),
    Event(String),
}

/// The times until the first and until the last of them.
#[derive(Debug, Clone, Copy)]
pub(super) struct Spread {
    pub(super) first: Duration,
    pub(super) last: Duration,
}

/// The time of the last response to a query, and of its end.
#[derive(Debug, Clone, Copy)]
pub(super) struct Asked {
    pub(super) answered: Duration,
    pub(super) over: Duration,
}

fn name(number: usize) -> String {
    format!("n{number}")
}

fn address(number: usize) -> Ipv4Addr {
    let last = u8::try_from(number).unwrap_or_else(|_| unreachable!("clap allows no more than 250 agents"));
    Ipv4Addr::new(127, 0, 0, last)
}

impl<'kind> Fleet<'kind> {
    /// Starts agents that do not know each other yet.
    pub(super) async fn start(kind: &'kind Kind, size: usize) -> Result<Self> {
        let (tells, heard) = mpsc::channel(HEARD_MAX);
        let listeners = Supervisor::new();
        let mut fleet = Self { kind, agents: Vec::new(), heard, tells, listeners, sent: 0, killed: None };
        let started: Vec<Running> = (1..=size).map(|number| fleet.launch(number)).collect();
        for (number, running) in (1..).zip(started) {
            let agent = fleet.greet(number, running).await?;
            fleet.agents.push(agent);
        }
        Ok(fleet)
    }

    /// Starts an agent whose process ends with this one, however it ends.
    fn launch(&self, number: usize) -> Running {
        let _inside = self.kind.network.enter();
        let address = address(number);
        let mut command = Command::new("setpriv");
        command.args(["--pdeathsig", "KILL"]).args(&self.kind.program).arg("agent");
        command.args(["-node", &name(number), "-tag", "role=bench", "-log-level=err"]);
        command.args(["-bind", &format!("{address}:7946"), "-rpc-addr", &format!("{address}:7373")]);
        Running::start(command)
    }

    /// Waits until an agent is running, and subscribes to it. No other thread may enter a network meanwhile, so one thread does all.
    async fn greet(&self, number: usize, mut running: Running) -> Result<Agent> {
        let ready = running.wait_line(PATIENCE, |line| line.contains("Log data will now stream"));
        ensure!(ready.is_some(), "an agent of {} does not start: {}", self.kind.name, running.wait());
        let _inside = self.kind.network.enter();
        let rpc = Address::Tcp(format!("{}:7373", address(number)));
        let mut listener = Client::connect(&rpc, None).await?;
        listener.stream("user").await?;
        listener.monitor("info").await?;
        self.listeners.spawn("listener", OnError::Log, listen(listener, number, self.tells.clone()));
        Ok(Agent { running, control: Client::connect(&rpc, None).await? })
    }

    fn size(&self) -> usize {
        self.agents.len()
    }

    /// Collects events until there are `enough` matching ones. Times are relative to `begun`.
    async fn gather(&mut self, begun: Instant, enough: usize, wanted: impl Fn(&Heard) -> bool) -> Result<Spread> {
        let mut times = Vec::new();
        let gathering = async {
            while times.len() < enough {
                let heard = self.heard.recv().await.context("the listeners run")?;
                if heard.at >= begun && wanted(&heard) {
                    times.push(heard.at.saturating_duration_since(begun));
                }
            }
            Ok::<_, anyhow::Error>(())
        };
        if let Ok(gathered) = tokio::time::timeout(PATIENCE, gathering).await {
            gathered?;
        } else {
            bail!("{}: {} of {enough} came within {} s", self.kind.name, times.len(), PATIENCE.as_secs());
        }
        let first = times.iter().min().copied().unwrap_or_default();
        Ok(Spread { first, last: times.into_iter().max().unwrap_or_default() })
    }

    /// Lets all others join the first one at once; returns the time until every agent knows all others.
    pub(super) async fn join(&mut self) -> Result<Duration> {
        let begun = Instant::now();
        let others = self.agents.iter_mut().skip(1);
        try_join_all(others.map(|agent| agent.control.join(vec![address(1).to_string()], false))).await?;
        let size = self.size();
        let joined = self.gather(begun, size * (size - 1), |heard| match &heard.what {
            What::Joined(member) => *member != name(heard.by),
            _ => false,
        });
        Ok(joined.await?.last)
    }

    /// Sends an event from one agent; returns the time until all others have reported it.
    pub(super) async fn event(&mut self) -> Result<Duration> {
        self.burst(1).await
    }

    /// Sends this many events in a row.
    pub(super) async fn burst(&mut self, count: usize) -> Result<Duration> {
        self.sent += 1;
        let (run, from) = (format!("e{}-", self.sent), self.sent as usize % self.size());
        let begun = Instant::now();
        for number in 0..count {
            let event = UserEvent { coalesce: false, name: format!("{run}{number}"), payload: PAYLOAD.into() };
            self.agents[from].control.event(event).await?;
        }
        let others = self.size() - 1;
        let reported = self.gather(begun, count * others, |heard| match &heard.what {
            What::Event(event) => event.starts_with(&run) && heard.by != from + 1,
            _ => false,
        });
        Ok(reported.await?.last)
    }

    /// Sends a query to all agents.
    pub(super) async fn query(&mut self) -> Result<Asked> {
        let (kind, size) = (self.kind.name, self.size());
        let control = &mut self.agents[0].control;
        let begun = Instant::now();
        let query = Query { end_early: true, name: "_serf_ping".to_owned(), request_ack: true, ..Query::default() };
        control.query(query).await?;
        let (mut signs, mut answered) = (BTreeSet::new(), Duration::ZERO);
        loop {
            match control.record().await?.1 {
                StreamRecord::Query(record) if record.kind == "done" => break,
                // Go's agents may send empty responses near the deadline, which no member sent.
                StreamRecord::Query(record) if !record.from.is_empty() => {
                    signs.insert(record.from);
                    answered = begun.elapsed();
                }
                _ => {}
            }
        }
        ensure!(signs.len() == size, "{kind}: {} of {size} members answered a query", signs.len());
        Ok(Asked { answered, over: begun.elapsed() })
    }

    /// Kills an agent other than the first; returns the times until the others report it as failed.
    pub(super) async fn kill(&mut self, number: usize) -> Result<Spread> {
        let index = 1 + number % (self.size() - 1);
        let victim = name(index + 1);
        let agent = self.agents.remove(index);
        let begun = Instant::now();
        agent.running.kill();
        self.killed = Some(index);
        self.gather(begun, self.size(), |heard| heard.what == What::Failed(victim.clone())).await
    }

    /// Starts the killed agent again, and waits until the others know it.
    pub(super) async fn revive(&mut self) -> Result<()> {
        let Some(index) = self.killed.take() else { return Ok(()) };
        let (number, others) = (index + 1, self.size());
        // The first agent may report it before its own call returns.
        let begun = Instant::now();
        let mut agent = self.greet(number, self.launch(number)).await?;
        agent.control.join(vec![address(1).to_string()], false).await?;
        self.agents.insert(index, agent);
        let back = |heard: &Heard| heard.by != number && heard.what == What::Joined(name(number));
        self.gather(begun, others, back).await.map(drop)
    }

    /// Measures the agents' resource usage while nothing happens and no client is connected.
    pub(super) async fn rest(self, settle: Duration, time: Duration) -> Result<Rest> {
        self.listeners.shutdown(PATIENCE).await;
        let agents: Vec<Running> = self.agents.into_iter().map(|agent| agent.running).collect();
        let processes: Vec<u32> = agents.iter().map(Running::pid).collect();
        tokio::time::sleep(settle).await;
        let look = || {
            let _inside = self.kind.network.enter();
            Usage::take(&processes)
        };
        let before = look()?;
        tokio::time::sleep(time).await;
        Ok(look()?.since(&before, time))
    }
}

/// Runs until the agent or the fleet ends.
async fn listen(mut agent: Client, number: usize, tells: mpsc::Sender<Heard>) -> Result<(), ClientError> {
    loop {
        let (_, record) = agent.record().await?;
        let at = Instant::now();
        if let Some(what) = read(record)
            && tells.send(Heard { at, by: number, what }).await.is_err()
        {
            return Ok(());
        }
    }
}

fn read(record: StreamRecord) -> Option<What> {
    match record {
        StreamRecord::Event(event) => Some(What::Event(event.name)),
        StreamRecord::Log(line) => {
            let (_, rest) = line.split_once("serf: EventMember")?;
            let mut words = rest.split(' ');
            let kind = words.next()?;
            let member = words.next()?.to_owned();
            match kind {
                "Join:" => Some(What::Joined(member)),
                "Failed:" => Some(What::Failed(member)),
                _ => None,
            }
        }
        StreamRecord::Query(_) => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_of_both_kinds_are_read() {
        let read = |line: &str| read(StreamRecord::Log(line.to_owned()));
        let joined = read("2026/01/31 10:00:00 [INFO] serf: EventMemberJoin: n3 127.0.0.3");
        assert_eq!(joined, Some(What::Joined("n3".to_owned())));
        let failed = read("2026/01/31 10:00:00 [INFO] serf: EventMemberFailed: n3 127.0.0.3");
        assert_eq!(failed, Some(What::Failed("n3".to_owned())));
        assert_eq!(read("2026/01/31 10:00:00 [INFO] agent: Received event: member-join"), None);
    }
}
