//! Collects the machines that ask to boot from a network of this machine.

use std::time::{Duration, Instant};

use async_trait::async_trait;
use muster_app::error::Failure;
use muster_app::exit::ExitStatus;
use muster_cluster::context::Context;

pub struct DiscoverRequest<'a> {
    pub interface: &'a str,
    /// Whether each machine is booted to read its hardware.
    pub reads_hardware: bool,
    /// The search ends when this many machines are known.
    pub count: Option<usize>,
    pub timeout: Duration,
}

/// The boot service of a provider, while it listens for unknown machines.
#[async_trait(?Send)]
pub trait Listener {
    type Machine: PartialEq;

    /// All machines in the order of their first requests, as soon as something has changed, or after the limit.
    async fn next(&mut self, limit: Duration) -> Vec<Self::Machine>;
    async fn stop(self);
    fn has_hardware(machine: &Self::Machine) -> bool;
    fn progress(machine: &Self::Machine) -> String;
}

/// Returns `None` if the user declines, before `start` is called.
pub async fn discover<L: Listener>(
    request: DiscoverRequest<'_>,
    start: impl AsyncFnOnce() -> Result<L, Failure>,
    context: &Context,
) -> Result<Option<(Vec<L::Machine>, ExitStatus)>, Failure> {
    let DiscoverRequest { interface, reads_hardware, count, timeout } = request;
    let question = format!("Boot every machine that asks on {interface}, also those of others, and then turn it off?");
    if reads_hardware && !context.confirm(&question)? {
        return Ok(None);
    }

    let mut listener = start().await?;
    let interrupt = context.reporter.interrupt("Ending the discovery.".to_owned())?;
    let notice = format!("Waiting for machines on {interface}. Turn them on in the order that you want; Ctrl-C ends.");
    context.reporter.notice(&notice);

    let begun = Instant::now();
    let mut machines = Vec::new();
    let is_known = |machine: &&L::Machine| !reads_hardware || L::has_hardware(machine);
    let is_complete = |machines: &[L::Machine]| count.map(|count| machines.iter().filter(is_known).count() >= count);
    while let Some(left) = timeout.checked_sub(begun.elapsed()).filter(|_| is_complete(&machines) != Some(true)) {
        let Some(now) = interrupt.token.run_until_cancelled(listener.next(left)).await else { break };
        for (number, machine) in (1..).zip(&now).filter(|(_, machine)| !machines.contains(*machine)) {
            context.reporter.notice(&format!("{number:>3}  {}", L::progress(machine)));
        }
        machines = now;
    }
    listener.stop().await;

    let lacks_machines = machines.is_empty() || is_complete(&machines) == Some(false);
    Ok(Some((machines, if lacks_machines { ExitStatus::PARTLY } else { ExitStatus::DONE })))
}
