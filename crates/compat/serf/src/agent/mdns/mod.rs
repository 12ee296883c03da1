//! Discovers agents on the same network by multicast DNS, like the real agent: responds to queries for the cluster's name,
//! periodically sends such queries, and joins each agent that it has not tried yet.

mod dns;

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, SocketAddrV6};
use std::time::Duration;

use muster_stdx::{OnError, Supervisor};
use socket2::{Domain, Protocol, Socket, Type};
use tokio::net::UdpSocket;
use tokio::time::{Instant, timeout_at};

use super::addresses;
use super::handle::Handle;
use super::log::Level;
use super::settings::Settings;
use dns::Instance;

const GROUP_V4: Ipv4Addr = Ipv4Addr::new(224, 0, 0, 251);
const GROUP_V6: Ipv6Addr = Ipv6Addr::new(0xff02, 0, 0, 0, 0, 0, 0, 0xfb);
const PORT: u16 = 5353;
const POLL: Duration = Duration::from_mins(1);
/// Responses arrive within this time.
const WINDOW: Duration = Duration::from_secs(1);
const PACKET_MAX: usize = 9000;
/// The number of agents that are remembered as tried; a network with more is probably faulty.
const TRIED_MAX: usize = 4096;

/// The interface for one IP version; chosen by the system if none is configured.
#[derive(Debug, Clone, Copy)]
enum MulticastInterface {
    V4(Option<Ipv4Addr>),
    /// The interface's index.
    V6(Option<u32>),
}

/// Does nothing unless the configuration names a cluster to discover.
pub(crate) fn start(supervisor: &Supervisor, handle: &Handle, settings: &Settings) {
    let Some(cluster) = &settings.config.discover else { return };
    let host =
        nix::unistd::gethostname().map_or_else(|_| "localhost".into(), |name| name.to_string_lossy().into_owned());
    let instance = Instance {
        service: format!("_serf_{cluster}._tcp.local."),
        name: settings.name.clone(),
        host: format!("{host}."),
        text: format!("Serf '{cluster}' cluster"),
        ip: settings.advertise.ip(),
        port: settings.advertise.port(),
    };
    let ways = ways(settings);
    for way in ways.clone() {
        let (answering, reported) = (instance.clone(), handle.clone());
        supervisor.spawn("mdns answers", OnError::Log, async move {
            answer(&answering, way).await.inspect_err(|error| {
                reported.log().line(way.level(&answering), format!("agent.mdns: cannot respond to queries: {error}"));
            })
        });
    }
    let (asking, replay) = (handle.clone(), settings.config.replay_on_join);
    supervisor.spawn("mdns questions", OnError::Log, async move {
        ask(&asking, &instance, &ways, replay).await;
        Ok::<_, Infallible>(())
    });
}

fn ways(settings: &Settings) -> Vec<MulticastInterface> {
    let mdns = &settings.config.mdns;
    let interface = mdns.interface.as_deref().or(settings.config.interface.as_deref());
    let v4 = interface.and_then(|name| match addresses::of_interface(name) {
        Ok(IpAddr::V4(ip)) => Some(ip),
        _ => None,
    });
    let v6 = interface.and_then(|name| nix::net::if_::if_nametoindex(name).ok());
    let v4 = (!mdns.disable_ipv4).then_some(MulticastInterface::V4(v4));
    let v6 = (!mdns.disable_ipv6).then_some(MulticastInterface::V6(v6));
    v4.into_iter().chain(v6).collect()
}

impl MulticastInterface {
    fn group(self) -> SocketAddr {
        match self {
            Self::V4(_) => SocketAddr::from((GROUP_V4, PORT)),
            Self::V6(interface) => SocketAddrV6::new(GROUP_V6, PORT, 0, interface.unwrap_or_default()).into(),
        }
    }

    /// The level for errors: on a machine with only one IP version, errors of the other one are unimportant.
    fn level(self, own: &Instance) -> Level {
        if own.ip.is_ipv4() == matches!(self, Self::V4(_)) { Level::Err } else { Level::Debug }
    }

    /// A socket whose port several programs on the machine can share.
    fn socket(self, port: u16) -> io::Result<UdpSocket> {
        let domain = if let Self::V4(_) = self { Domain::IPV4 } else { Domain::IPV6 };
        let socket = Socket::new(domain, Type::DGRAM, Some(Protocol::UDP))?;
        let any: IpAddr = match self {
            Self::V4(interface) => {
                if let Some(interface) = interface {
                    socket.set_multicast_if_v4(&interface)?;
                }
                if port != 0 {
                    socket.join_multicast_v4(&GROUP_V4, &interface.unwrap_or(Ipv4Addr::UNSPECIFIED))?;
                }
                socket.set_multicast_loop_v4(true)?;
                Ipv4Addr::UNSPECIFIED.into()
            }
            Self::V6(interface) => {
                socket.set_only_v6(true)?;
                if let Some(interface) = interface {
                    socket.set_multicast_if_v6(interface)?;
                }
                if port != 0 {
                    socket.join_multicast_v6(&GROUP_V6, interface.unwrap_or_default())?;
                }
                socket.set_multicast_loop_v6(true)?;
                Ipv6Addr::UNSPECIFIED.into()
            }
        };
        if port != 0 {
            socket.set_reuse_address(true)?;
            socket.set_reuse_port(true)?;
        }
        socket.set_nonblocking(true)?;
        socket.bind(&SocketAddr::from((any, port)).into())?;
        UdpSocket::from_std(socket.into())
    }
}

async fn answer(instance: &Instance, way: MulticastInterface) -> io::Result<()> {
    let socket = way.socket(PORT)?;
    let mut packet = vec![0; PACKET_MAX];
    loop {
        let (len, from) = socket.recv_from(&mut packet).await?;
        let Some(id) = dns::asks_for(&packet[..len], &instance.service) else { continue };
        // The real agent responds by unicast; queries from the mDNS port itself are answered by multicast.
        let to = if from.port() == PORT { way.group() } else { from };
        // The sender repeats its query if there is no response.
        socket.send_to(&dns::answer(id, instance), to).await.ok();
    }
}

async fn ask(agent: &Handle, own: &Instance, ways: &[MulticastInterface], replay: bool) {
    let mut tried = BTreeSet::from([SocketAddr::from((own.ip, own.port))]);
    loop {
        let round = Instant::now();
        let mut found = BTreeSet::new();
        for way in ways {
            match ask_once(own, *way).await {
                Ok(answers) => found.extend(answers),
                Err(error) => agent.log().line(way.level(own), format!("agent.mdns: cannot send queries: {error}")),
            }
        }
        let new: Vec<String> =
            found.iter().filter(|address| !tried.contains(address)).map(ToString::to_string).collect();
        tried.extend(found.into_iter().take(TRIED_MAX.saturating_sub(tried.len())));
        // Errors have been logged already.
        if !new.is_empty()
            && let Ok(joined) = agent.join(&new, replay).await
        {
            agent.log().line(Level::Info, format!("agent.mdns: Joined {joined} hosts"));
        }
        tokio::time::sleep_until(round + POLL).await;
    }
}

async fn ask_once(own: &Instance, way: MulticastInterface) -> io::Result<BTreeSet<SocketAddr>> {
    let socket = way.socket(0)?;
    socket.send_to(&dns::question(&own.service), way.group()).await?;
    let (end, mut found, mut packet) = (Instant::now() + WINDOW, BTreeSet::new(), vec![0; PACKET_MAX]);
    while let Ok(received) = timeout_at(end, socket.recv_from(&mut packet)).await {
        let (len, _) = received?;
        if found.len() < TRIED_MAX {
            found.extend(dns::found(&packet[..len], &own.service));
        }
    }
    Ok(found)
}
