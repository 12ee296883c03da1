//! Support for the contract cases: machines with a separate tag, waits with a time limit, and probes.

use std::future::Future;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use futures_util::future::join_all;
use muster_stdx::{Backoff, chain};
use muster_types::{ClientToken, MachineId, NodeName};

use super::fixture::{Fixture, Probe};
use crate::{Faults, Machine, MachineRequest, MachineState, PowerOff, Provider, ProviderError, Tags};

/// The tag by which a case finds its machines.
const TAG: &str = "muster.contract";

/// Distinguishes the runs of one process; the process id distinguishes processes.
static RUNS: AtomicU32 = AtomicU32::new(0);

/// Why a case did not pass.
#[derive(Debug)]
pub enum Stop {
    Fail(String),
    Skip(String),
}

pub type Verdict<T = ()> = Result<T, Stop>;

impl From<ProviderError> for Stop {
    fn from(error: ProviderError) -> Self {
        Self::Fail(chain(&error))
    }
}

/// Fails the case if the condition is false.
macro_rules! ensure {
    ($holds:expr, $($words:tt)+) => {
        if !$holds {
            return Err($crate::contract::Stop::Fail(format!($($words)+)));
        }
    };
}
pub(super) use ensure;

/// The environment of one case.
pub struct Bench {
    pub(super) fixture: Fixture,
    /// The value of the tag; client tokens begin with it.
    mark: String,
}

impl Bench {
    pub(super) fn new(case: &str, fixture: Fixture) -> Self {
        let run = RUNS.fetch_add(1, Ordering::Relaxed);
        Self { fixture, mark: format!("{case}-{}-{run}", std::process::id()) }
    }

    pub(super) fn provider(&self) -> &dyn Provider {
        self.fixture.provider.as_ref()
    }

    pub(super) fn tags(&self) -> Tags {
        Tags::from([(TAG.to_owned(), self.mark.clone())])
    }

    /// The request for the machine with this number.
    pub(super) fn request(&self, number: u32) -> MachineRequest {
        let name = NodeName::new(format!("contract-{number}")).expect("a name");
        let mut request = (self.fixture.request)(&name);
        request.token = ClientToken::new(format!("{}-{number}", self.mark));
        request.tags.extend(self.tags());
        request
    }

    /// Creates a machine and waits until it is running.
    pub(super) async fn running(&self, number: u32) -> Verdict<Machine> {
        let made = self.create(&self.request(number)).await?;
        self.wait_running(&made.id).await
    }

    /// Creates a machine; retries if the provider asks for it.
    pub(super) async fn create(&self, request: &MachineRequest) -> Verdict<Machine> {
        self.with_retries("create a machine", || self.provider().create(request)).await
    }

    pub(super) async fn wait_running(&self, id: &MachineId) -> Verdict<Machine> {
        let machine = self.with_retries("wait for a machine", || self.provider().wait_running(id)).await?;
        ensure!(machine.id == *id, "asked to wait for {id}, it waited for {}", machine.id);
        ensure!(
            machine.state == MachineState::Running,
            "{id} is {:?} and not running: {}",
            machine.state,
            machine.detail.as_deref().unwrap_or("no reason given")
        );
        ensure!(!machine.addresses.is_empty(), "{id} is running but has no address");
        Ok(machine)
    }

    pub(super) async fn list(&self) -> Verdict<Vec<Machine>> {
        self.with_retries("list machines", || async { self.provider().list(&self.tags()).await }).await
    }

    pub(super) async fn listed(&self, id: &MachineId) -> Verdict<Machine> {
        let found: Vec<_> = self.list().await?.into_iter().filter(|machine| machine.id == *id).collect();
        ensure!(found.len() == 1, "{id} is listed {} times", found.len());
        Ok(found.into_iter().next().expect("just counted"))
    }

    /// Waits until the machine is listed in one of these states.
    pub(super) async fn becomes(&self, id: &MachineId, states: &[MachineState]) -> Verdict<Machine> {
        let mut last = None;
        self.until(&format!("{id} to be one of {states:?}"), async || {
            let machine = self.listed(id).await?;
            let there = states.contains(&machine.state);
            last = Some(machine);
            Ok(there)
        })
        .await?;
        last.ok_or_else(|| Stop::Fail(format!("{id} was never listed")))
    }

    pub(super) fn faults(&self) -> Verdict<&dyn Faults> {
        let skip = || Stop::Skip("the provider does not support fault injection".to_owned());
        self.provider().capabilities().faults.ok_or_else(skip)
    }

    pub(super) fn power_off(&self) -> Verdict<&dyn PowerOff> {
        let skip = || Stop::Skip("the provider does not stop and start machines".to_owned());
        self.provider().capabilities().power_off.ok_or_else(skip)
    }

    pub(super) fn probe(&self) -> Verdict<Arc<dyn Probe>> {
        self.fixture.probe.clone().ok_or_else(|| Stop::Skip("the fixture has no probe".to_owned()))
    }

    pub(super) fn probe_with_data(&self) -> Verdict<Arc<dyn Probe>> {
        let probe = self.probe()?;
        if probe.keeps_data() { Ok(probe) } else { Err(Stop::Skip("the fixture's probe keeps no data".to_owned())) }
    }

    /// Waits until the machine responds.
    pub(super) async fn answers(&self, probe: &dyn Probe, machine: &Machine) -> Verdict {
        let dialer = self.provider().dialer();
        let mut reason = "it was not asked".to_owned();
        let what = format!("{} to answer", machine.id);
        // Grows, since a connection through a container engine takes seconds on a busy machine.
        let mut limit = Duration::from_secs(2);
        let answered = self.until(&what, async || {
            let answer = tokio::time::timeout(limit, probe.answers(dialer.as_ref(), machine)).await;
            match answer {
                Ok(Ok(())) => return Ok(true),
                Ok(Err(error)) => reason = error.to_string(),
                Err(_) => {
                    reason = format!("no answer within {} s", limit.as_secs());
                    limit *= 2;
                }
            }
            Ok(false)
        });
        answered.await.map_err(|stop| match stop {
            Stop::Fail(words) => Stop::Fail(format!("{words} ({reason})")),
            skip @ Stop::Skip(_) => skip,
        })
    }

    /// Waits until the machine names another boot than `earlier`. `None` if the fixture cannot ask.
    pub(super) async fn boot_after(&self, id: &MachineId, earlier: Option<String>) -> Verdict<Option<String>> {
        let Some(ask) = &self.fixture.boot_id else { return Ok(None) };
        let mut found = None;
        self.until(&format!("{id} to boot"), async || {
            found = ask(id.clone()).await;
            Ok(found.is_some() && found != earlier)
        })
        .await?;
        Ok(found)
    }

    /// Checks for a while that a machine does not respond.
    pub(super) async fn is_silent(&self, probe: &dyn Probe, machine: &Machine) -> Verdict {
        let dialer = self.provider().dialer();
        let answer = tokio::time::timeout(self.fixture.silence, probe.answers(dialer.as_ref(), machine)).await;
        ensure!(!matches!(answer, Ok(Ok(()))), "{} responds, but must not", machine.id);
        Ok(())
    }

    pub(super) async fn put(&self, probe: &dyn Probe, machine: &Machine, text: &str) -> Verdict {
        self.answers(probe, machine).await?;
        io_verdict("keep a text", machine, probe.put(self.provider().dialer().as_ref(), machine, text).await)
    }

    pub(super) async fn get(&self, probe: &dyn Probe, machine: &Machine) -> Verdict<String> {
        self.answers(probe, machine).await?;
        io_verdict("read the text", machine, probe.get(self.provider().dialer().as_ref(), machine).await)
    }

    /// Polls with growing pauses until the condition holds.
    pub(super) async fn until(&self, what: &str, mut so: impl AsyncFnMut() -> Verdict<bool>) -> Verdict {
        let mut backoff = Backoff::from_millis(5, 250).within(self.fixture.patience);
        while !so().await? {
            ensure!(backoff.wait().await, "waited {} s for {what}", self.fixture.patience.as_secs());
        }
        Ok(())
    }

    /// Retries as long as the provider reports temporary errors.
    pub(super) async fn with_retries<T, Fut>(&self, what: &str, attempt: impl FnMut() -> Fut) -> Verdict<T>
    where
        Fut: Future<Output = Result<T, ProviderError>>,
    {
        let backoff = Backoff::from_millis(5, 250).within(self.fixture.patience);
        let result = backoff.retry(attempt, ProviderError::is_temporary).await;
        result.map_err(|error| Stop::Fail(format!("cannot {what}: {}", chain(&error))))
    }

    /// Removes everything that the case created.
    pub(super) async fn clean(&self) -> Verdict {
        let machines = self.list().await?;
        let destroyed = join_all(
            machines
                .iter()
                .map(|machine| self.with_retries("destroy a machine", move || self.provider().destroy(&machine.id))),
        );
        destroyed.await.into_iter().collect::<Verdict<Vec<()>>>()?;
        self.until("the list to be empty", async || Ok(self.list().await?.is_empty())).await?;
        self.with_retries("release what is shared", || self.provider().release()).await
    }
}

fn io_verdict<T>(what: &str, machine: &Machine, result: io::Result<T>) -> Verdict<T> {
    result.map_err(|error| Stop::Fail(format!("{} did not {what}: {}", machine.id, muster_stdx::chain(&error))))
}
