//! Lists the machines that ask to boot, and on request boots the first stage on them to read their hardware.

use std::net::Ipv4Addr;
use std::path::Path;
use std::time::Duration;

use futures_util::future::join_all;
use ipnet::{Ipv4AddrRange, Ipv4Net};
use muster_netboot::{AddressPool, Addressing, BootConfig, BootError, BootStatus, InterfaceChoice, Stage};
use muster_provider::{BuildProgress, ImageContext, ImageRequest, ProviderError};
use muster_types::{Mac, Timestamp};
use schemars::JsonSchema;
use serde::Serialize;

use crate::boot::config::first_stage;
use crate::boot::link::Server;
use crate::boot::services;
use crate::boot::temporary::{TemporaryService, address_of, running_on};
use crate::hardware::Hardware;
use crate::images::Images;
use crate::messages::{DISCOVER, Facts, HTTP_PORT};
use crate::network::other_user;

/// Machines get addresses from this many at the end of the subnet.
const POOL_ADDRESSES_MAX: usize = 250;

pub struct DiscoveryRequest<'a> {
    pub interface: String,
    /// Has the sockets of the services that clusters have started.
    pub runtime_dir: &'a Path,
    /// More packages for the first stage.
    pub drivers: &'a [String],
    /// To read the hardware: this program, the folder of images, and more arguments of the kernel.
    pub hardware: Option<(&'a Path, ImageContext, String)>,
    /// The site's DHCP server gives the addresses.
    pub proxy: bool,
}

/// A machine that has asked to boot.
#[derive(Debug, Clone, PartialEq, JsonSchema, Serialize)]
pub struct Discovered {
    #[schemars(with = "String")]
    pub mac: Mac,
    /// `BIOS` or `UEFI`.
    pub firmware: Option<String>,
    pub first_seen: Option<Timestamp>,
    /// How far its boot has come.
    pub stage: Option<String>,
    /// Null until it has reported it.
    pub hardware: Option<Hardware>,
}

pub struct Discovery {
    service: TemporaryService,
    status: BootStatus,
}

impl Discovery {
    pub async fn start(
        request: DiscoveryRequest<'_>,
        progress: &(dyn Fn(BuildProgress) + Send + Sync),
    ) -> Result<Self, ProviderError> {
        let choice = InterfaceChoice::Name(request.interface.clone());
        let interface = muster_netboot::interface(&choice).map_err(failed)?;
        let own = interface.address_in(None).map_err(failed)?;
        let subnet = interface.addresses.iter().find(|subnet| subnet.addr() == own).map_or(own.into(), Ipv4Net::trunc);
        let addressing =
            if request.proxy { Addressing::Proxy } else { Addressing::Own { subnet, gateway: None, dns: Vec::new() } };
        let mut config =
            BootConfig { discovery: muster_netboot::Discovery::List, ..BootConfig::new(choice, addressing, HTTP_PORT) };
        let running = running_on(&request.interface, request.runtime_dir).await;
        // Only the service at this address can keep its own machines out of the discovery.
        let other = running.iter().filter_map(|(_, status)| address_of(status)).find(|address| *address != own);
        if let Some(address) = other.filter(|_| request.hardware.is_some()) {
            let message = format!("it would also boot the machines of your cluster whose service is at {address}");
            return Err(ProviderError::permanent("discover", message).hint("leave out `--hardware`"));
        }
        let service = TemporaryService::start(&config, request.runtime_dir).await.map_err(failed)?;
        if let Some((program, images, arguments)) = &request.hardware {
            let path = muster_provider::program_for(program, "x86_64")
                .map_err(|reason| ProviderError::permanent("discover", reason))?;
            let settings = serde_json::json!({ "drivers": request.drivers }).to_string();
            let settings = muster_doc::parse(&mut muster_doc::SourceMap::default(), "drivers", &settings).0;
            let (images, image) =
                (Images::new(program, images, None), ImageRequest { settings, ..ImageRequest::default() });
            let (image, program) = service.load((&images, &image), &path, progress).await?;
            let linux =
                first_stage(&image, &program, &format!("{DISCOVER} console=tty0 console=ttyS0,115200 {arguments}"));
            let pool = if request.proxy {
                AddressPool { first: own, last: own }
            } else {
                free_pool(&request.interface, subnet).await?
            };
            config.discovery = muster_netboot::Discovery::Boot { linux, pool };
            config.kept_files.insert(program.name);
        }
        service.apply(&config).await.map_err(failed)?;
        Ok(Self { service, status: BootStatus::default() })
    }

    /// All machines in the order of their first requests, as soon as something has changed, or after the limit.
    pub async fn next(&mut self, limit: Duration) -> Vec<Discovered> {
        let asking = async { self.service.client().await?.status_after(self.status.counter, limit).await };
        match asking.await {
            Ok(status) => self.status = status,
            Err(error) => {
                tracing::warn!("the boot service does not answer: {}", muster_stdx::chain(&error));
                tokio::time::sleep(limit).await;
            }
        }
        let discovered = self.status.unknown.iter().cloned().map(|machine| Discovered {
            mac: machine.mac,
            firmware: machine.status.firmware.map(|firmware| firmware.to_string()),
            first_seen: machine.status.first_seen,
            stage: machine
                .status
                .stage
                .map(|stage| if stage == Stage::Failed { machine.status.detail } else { stage.to_string() }),
            hardware: machine
                .status
                .facts
                .and_then(|facts| serde_json::from_value::<Facts>(facts).ok())
                .map(|facts| facts.hardware),
        });
        discovered.collect()
    }

    pub async fn stop(self) {
        self.service.stop().await;
    }
}

/// The longest run of unused addresses near the end of the subnet.
pub(crate) async fn free_pool(interface: &str, subnet: Ipv4Net) -> Result<AddressPool, ProviderError> {
    let addresses: Vec<Ipv4Addr> = Ipv4AddrRange::new(subnet.network(), subnet.broadcast())
        .rev()
        .skip(1)
        .take(POOL_ADDRESSES_MAX)
        .filter(|address| *address != subnet.network())
        .collect();
    let users = join_all(addresses.iter().map(|address| other_user(Some(interface), *address, None))).await;
    let all: Vec<_> = addresses.into_iter().zip(users).collect();
    let run = all.split(|(_, user)| user.is_some()).max_by_key(|run| run.len()).unwrap_or_default();
    let pool = run.last().zip(run.first()).map(|((first, _), (last, _))| AddressPool { first: *first, last: *last });
    pool.ok_or_else(|| ProviderError::permanent("discover", format!("{subnet} has no free address")))
}

#[expect(clippy::needless_pass_by_value, reason = "it is an argument of `map_err`")]
fn failed(error: BootError) -> ProviderError {
    let hint =
        (error.code() == "other_server").then_some("add `--proxy`, or move the machines to a network of their own");
    let failed = ProviderError { operation: "discover", ..services::failed(&Server::Own, &error) };
    match hint {
        Some(hint) => failed.hint(hint),
        None => failed,
    }
}
