//! Lists the machines that ask to boot, and on request boots the first stage on them to read their hardware.

use std::net::Ipv4Addr;
use std::path::Path;
use std::time::Duration;

use futures_util::future::join_all;
use ipnet::{Ipv4AddrRange, Ipv4Net};
use muster_netboot::{AddressPool, Addressing, BootConfig, BootError, BootService, InterfaceChoice, LOADERS, Stage};
use muster_provider::{BuildProgress, ImageBuilder as _, ImageContext, ImageRequest, ProviderError};
use muster_types::{Mac, Timestamp};
use schemars::JsonSchema;
use serde::Serialize;

use crate::boot::config::{HTTP_PORT, first_stage};
use crate::boot::link::Server;
use crate::boot::services;
use crate::hardware::Hardware;
use crate::images::Images;
use crate::messages::{DISCOVER, Facts, ServedFile};
use crate::network::other_user;

/// Machines get addresses from this many at the end of the subnet.
const POOL_ADDRESSES_MAX: usize = 250;

pub struct DiscoveryRequest<'a> {
    pub interface: String,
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

/// A boot service in this process.
pub struct Discovery {
    service: BootService,
    counter: u64,
    _folder: tempfile::TempDir,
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
        let folder = tempfile::tempdir().map_err(|error| failed(error.into()))?;
        let service = BootService::start(folder.path()).await.map_err(failed)?;
        if let Some((program, images, arguments)) = &request.hardware {
            let (linux, program) = link_files(folder.path(), (program, images), arguments, progress).await?;
            let pool = if request.proxy {
                AddressPool { first: own, last: own }
            } else {
                free_pool(&request.interface, subnet).await?
            };
            config.discovery = muster_netboot::Discovery::Boot { linux, pool };
            config.kept_files.insert(program.name);
        }
        service.apply(config).await.map_err(failed)?;
        Ok(Self { service, counter: 0, _folder: folder })
    }

    /// All machines in the order of their first requests, as soon as something has changed, or after the limit.
    pub async fn next(&mut self, limit: Duration) -> Vec<Discovered> {
        let status = self.service.status_after(self.counter, limit).await;
        self.counter = status.counter;
        let discovered = status.unknown.into_iter().map(|machine| Discovered {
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

/// Builds the plain image if it is missing. Returns what machines boot, and the program.
async fn link_files(
    folder: &Path,
    (program, images): (&Path, &ImageContext),
    arguments: &str,
    progress: &(dyn Fn(BuildProgress) + Send + Sync),
) -> Result<(muster_netboot::Linux, ServedFile), ProviderError> {
    let (images, request) = (Images::new(program, images, None), ImageRequest::default());
    images.build_image(&request, progress).await?;
    let found = images.current(&request)?.and_then(|image| Some((images.files(&image.id)?.folder, image)));
    let (source, image) = found.ok_or_else(|| ProviderError::permanent("discover", "the image has been removed"))?;
    let program = muster_provider::program_for(program, "x86_64")
        .map_err(|reason| ProviderError::permanent("discover", reason))?;
    let served = ServedFile::of("muster", &program).map_err(|error| failed(error.into()))?;
    let files = [(&*image.kernel.name, "kernel"), (&*image.initrd.name, "initrd")]
        .into_iter()
        .chain(LOADERS.map(|name| (name, name)));
    for (name, path) in files.map(|(name, own)| (name, source.join(own))).chain([(&*served.name, program)]) {
        let link = muster_netboot::files_folder(folder).join(name);
        fs_err::hard_link(&path, &link)
            .or_else(|_| fs_err::copy(&path, &link).map(drop))
            .map_err(|error| failed(error.into()))?;
    }
    Ok((first_stage(&image, &served, &format!("{DISCOVER} console=tty0 console=ttyS0,115200 {arguments}")), served))
}

/// The longest run of unused addresses near the end of the subnet.
async fn free_pool(interface: &str, subnet: Ipv4Net) -> Result<AddressPool, ProviderError> {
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
