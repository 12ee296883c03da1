//! Resets machines that stay silent after a power cut, through their BMCs.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::io;
use std::net::Ipv4Addr;
use std::sync::Arc;
use std::time::Duration;

use muster_bmc::{Bmc, BootDevice};
use muster_stdx::{OnError, Supervisor};
use tokio::net::TcpStream;
use tokio::time::{Instant, sleep, timeout};

use crate::state::Shared;
use crate::{BootMachine, Mac, Problem, Wake};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(4);
const CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// The task of each machine. One is replaced only when its own settings change.
#[derive(Default)]
pub(crate) struct Managers {
    wakes: BTreeMap<Mac, ((Ipv4Addr, Wake), Supervisor)>,
}

impl Managers {
    pub(crate) fn configure(&mut self, shared: &Arc<Shared>, machines: &[BootMachine]) {
        let wakes = machines.iter().filter_map(|machine| Some((machine.mac, (machine.address, machine.wake.clone()?))));
        for (mac, (address, settings), supervisor) in update(&mut self.wakes, &wakes.collect()) {
            supervisor.spawn("wake", OnError::Log, wake(Arc::clone(shared), mac, address, settings));
        }
    }
}

/// Cancels the tasks that are no longer wanted, and returns those to start.
fn update<S: PartialEq + Clone>(
    running: &mut BTreeMap<Mac, (S, Supervisor)>,
    wanted: &BTreeMap<Mac, S>,
) -> Vec<(Mac, S, Supervisor)> {
    for (_, (_, supervisor)) in running.extract_if(.., |mac, (settings, _)| wanted.get(mac) != Some(settings)) {
        supervisor.token().cancel();
    }
    let new = wanted.iter().filter(|(mac, _)| !running.contains_key(mac));
    let new: Vec<_> = new.map(|(mac, settings)| (*mac, settings.clone(), Supervisor::new())).collect();
    running.extend(new.iter().cloned().map(|(mac, settings, supervisor)| (mac, (settings, supervisor))));
    new
}

/// Ends for good at the first sign of life: a machine that fails later is a matter for its owner.
async fn wake(shared: Arc<Shared>, mac: Mac, address: Ipv4Addr, wake: Wake) -> Result<(), Infallible> {
    let bmc = Bmc::new(wake.bmc.clone(), wake.credentials.clone(), wake.learned.clone());
    let resets = || shared.with(|state| state.status.machines.get(&mac).map_or(u32::MAX, |status| status.resets));
    while resets() < wake.attempts && stays_silent(&shared, mac, address, &wake).await {
        let boots_linux = shared.with(|state| state.target(mac)).is_some_and(|target| target.linux.is_some());
        let result = bmc.boot_from(if boots_linux { BootDevice::Network } else { BootDevice::Disk }).await;
        // After a power cut the BMC may be starting, too. If it answers now, the order may have arrived.
        let is_attempt = result.is_ok() || bmc.power().await.is_ok();
        tracing::info!(%mac, error = result.as_ref().err().map(tracing::field::display), "reset a silent machine");
        shared.with(|state| {
            state.change(mac, |status| {
                status.resets += u32::from(is_attempt);
                status.reset_error = result.as_ref().err().map(Problem::from);
            });
        });
        if !is_attempt && result.is_err_and(|error| !error.is_temporary()) {
            break;
        }
    }
    Ok(())
}

/// Only time counts in which the machine could have been heard.
async fn stays_silent(shared: &Shared, mac: Mac, address: Ipv4Addr, wake: &Wake) -> bool {
    let mut since = Instant::now();
    loop {
        let is_listening =
            || shared.with(|state| state.status.serving.as_ref().is_some_and(|serving| serving.has_link));
        let is_conclusive = is_listening()
            && match timeout(CONNECT_TIMEOUT, TcpStream::connect((address, wake.port)))
                .await
                .map(|result| result.map_err(|error| error.kind()))
            {
                Ok(Ok(_) | Err(io::ErrorKind::ConnectionRefused)) => {
                    shared.with(|state| state.seen.insert(mac));
                    true
                }
                Ok(Err(io::ErrorKind::HostUnreachable | io::ErrorKind::TimedOut)) | Err(_) => {
                    is_listening() && !is_neighbour(address)
                }
                Ok(Err(_)) => false,
            };
        if shared.with(|state| state.seen.contains(&mac)) {
            return false;
        }
        if !is_conclusive {
            since = Instant::now();
        } else if since.elapsed() >= wake.after {
            return true;
        }
        sleep(CHECK_INTERVAL.min(wake.after).max(Duration::from_millis(100))).await;
    }
}

/// Whether the address answers ARP, as that of a running machine does whose firewall blocks the port. True if that is unknown.
fn is_neighbour(address: Ipv4Addr) -> bool {
    let Ok(table) = fs_err::read_to_string("/proc/thread-self/net/arp") else { return true };
    let address = address.to_string();
    table.lines().any(|line| matches!(line.split_whitespace().collect::<Vec<_>>()[..], [ip, _, flags, ..] if ip == address && flags != "0x0"))
}
