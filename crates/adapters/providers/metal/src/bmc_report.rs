//! Reads what a BMC supports, for a report about hardware. Changes nothing.

use muster_bmc::{Bmc, BmcAddress, Credentials, Facts, Learned};
use muster_provider::ProviderError;
use muster_stdx::chain;
use muster_types::{Mac, Redacted};

use crate::power::failed;

pub async fn describe_bmc(address: BmcAddress, password: Redacted<String>) -> Result<Facts, ProviderError> {
    let bmc = Bmc::new(address, Credentials { user: "admin".to_owned(), password }, Learned::default());
    let mut facts = bmc.describe().await.map_err(|error| failed(&error))?;
    let cards = bmc
        .macs()
        .await
        .map(|macs| macs.into_iter().flat_map(Mac::new).map(|mac| mac.to_string()).collect::<Vec<_>>().join(" "));
    for (key, value) in [("Power", bmc.power().await.map(|power| format!("{power:?}"))), ("Cards", cards)] {
        facts.insert(key.to_owned(), value.unwrap_or_else(|error| chain(&error)));
    }
    Ok(facts)
}
