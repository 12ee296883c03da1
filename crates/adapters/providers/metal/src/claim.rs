//! Records a listed machine for a node, with its address and its image. The machine itself is not touched yet.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;

use muster_provider::{MachineRequest, ProviderError, Tags};
use muster_types::{ClientToken, Redacted, Timestamp};

use crate::file::definition::{Definition, Mode};
use crate::file::installer::{Installer, Target};
use crate::metal::Metal;
use crate::network::other_user;
use crate::record::{Attempt, Image, Progress, Record, VERSION};

/// Routers and servers usually have the lowest addresses of a subnet, so these are given last.
const LOW_ADDRESSES: usize = 9;

pub(crate) async fn claim(metal: &Metal, request: &MachineRequest) -> Result<Record, ProviderError> {
    let definition = Definition::new(metal.block.as_ref(), request.settings.as_ref())?;
    match metal.records.all()?.into_iter().find(|other| [other.mac, other.first_mac()].contains(&definition.mac)) {
        Some(record) if record.token == request.token => return Ok(record),
        // The same run may be removing that node.
        Some(other) => {
            return Err(ProviderError::throttled("create", format!("{} still belongs to {}", other.mac, other.name)));
        }
        None => {}
    }
    let image = metal.images.current(&metal.image_request(request.image.as_ref(), &request.content))?;
    let image = image.ok_or_else(|| failed("its image has been removed".to_owned()).hint("run `muster up` again"))?;
    let address = address(metal, &definition).await?;
    let record = Record {
        tags: request.tags.clone(),
        user_data: request.user_data.clone(),
        ..new_record(
            metal,
            &Target { definition: &definition, name: &request.name, address },
            request.token.clone(),
            image,
        )
        .await?
    };
    // Another call with this token may have been faster.
    if let Some(first) = metal.records.find(&record.id())? {
        return Ok(first);
    }
    refuse_shared_addresses(&record, &metal.records.all()?)?;
    metal.records.put(&record)?;
    metal.keep_images()?;
    Ok(record)
}

/// Without tags and user data.
pub(crate) async fn new_record(
    metal: &Metal,
    target: &Target<'_>,
    token: ClientToken,
    image: Image,
) -> Result<Record, ProviderError> {
    let Target { definition, name, address } = *target;
    Ok(Record {
        version: VERSION,
        mac: definition.mac,
        first_mac: None,
        name: name.clone(),
        token,
        tags: Tags::new(),
        created_at: Timestamp::now(),
        address,
        mode: definition.mode,
        boot: definition.boot.clone(),
        network: Some(definition.network(address)?),
        is_network_known: true,
        found_files: BTreeMap::new(),
        user_data: Redacted::new(String::new()),
        program: metal.served_program().await?,
        image,
        previous_image: None,
        rejected_image: None,
        booted_root: String::new(),
        installer: (definition.mode == Mode::Installer).then(|| Installer::new(target)).transpose()?,
        hardware: None,
        disk: None,
        progress: Progress::Claimed,
        attempt: Attempt::new(),
        is_stopped: false,
    })
}

/// The plan cannot check the further addresses of a machine whose first one it does not know.
fn refuse_shared_addresses(record: &Record, others: &[Record]) -> Result<(), ProviderError> {
    let addresses = |record: &Record| -> Vec<String> {
        record.network.iter().flat_map(|it| it.addresses.values().cloned()).collect()
    };
    for address in addresses(record).iter().filter(|address| !address.is_empty()) {
        if let Some(other) = others.iter().find(|other| addresses(other).contains(address)) {
            return Err(
                failed(format!("{} has {address} already", other.name)).hint("use a larger network under `cards`")
            );
        }
    }
    Ok(())
}

/// The one in the file, or the first of the subnet that nothing uses.
async fn address(metal: &Metal, definition: &Definition) -> Result<Ipv4Addr, ProviderError> {
    let (settings, own) = (&metal.settings, Some(definition.mac));
    if let Some(address) = definition.address {
        if let Some(other) = metal.records.all()?.iter().find(|other| other.address == address) {
            return Err(ProviderError::throttled("create", format!("{address} still belongs to {}", other.name)));
        }
        return match other_user(settings.interface.as_deref(), address, own).await {
            Some(user) => Err(failed(format!("its address {address} is in use by {user}"))
                .hint("choose another address, or correct `mac`")),
            None => Ok(address),
        };
    }
    let subnet =
        settings.subnet.ok_or_else(|| failed("it has no address".to_owned()).hint("set `subnet` under `metal`"))?;
    let recorded = metal.records.all()?.into_iter().map(|record| record.address);
    metal.reserved.lock().extend(recorded.chain(settings.gateway).chain(settings.dns.iter().copied()));
    for address in subnet.hosts().skip(LOW_ADDRESSES).chain(subnet.hosts().take(LOW_ADDRESSES)) {
        let is_free = metal.reserved.lock().insert(address);
        if is_free && other_user(settings.interface.as_deref(), address, own).await.is_none() {
            return Ok(address);
        }
    }
    Err(failed(format!("{subnet} has no free address")).hint("use a larger `subnet`"))
}

fn failed(message: String) -> ProviderError {
    ProviderError::permanent("create", message)
}
