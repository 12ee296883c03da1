//! Opens the BMCs of machines, and remembers what was learned about them.

use std::collections::BTreeMap;

use muster_bmc::{Bmc, BmcAddress, BmcError, Credentials, Learned};
use muster_provider::{Documents, ProviderError};
use muster_stdx::chain;
use muster_types::{Mac, SignedDuration, Timestamp};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use crate::file::definition::BootSettings;
use crate::file::settings::{BootMode, Settings};

/// After a refused password, only orders try again within this time: BMCs lock accounts.
const REFUSAL_PAUSE: SignedDuration = SignedDuration::from_hours(1);

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
struct Known {
    learned: Learned,
    refused_at: Option<Timestamp>,
}

/// The address, the user, and `Learned::is_uefi`.
type Access = (BmcAddress, String, Option<bool>);

pub(crate) struct Bmcs {
    settings: Settings,
    secrets: muster_provider::Credentials,
    /// By the address of the BMC.
    documents: Documents,
    open: Mutex<BTreeMap<Access, Bmc>>,
}

impl Bmcs {
    pub(crate) fn new(settings: Settings, secrets: muster_provider::Credentials, documents: &Documents) -> Self {
        Self { settings, secrets, documents: documents.at("bmcs"), open: Mutex::default() }
    }

    pub(crate) fn credentials(&self, address: &BmcAddress, boot: &BootSettings) -> Result<Credentials, ProviderError> {
        let name = self.settings.secret_of(address);
        let password = self.secrets.get(name).cloned().ok_or_else(|| {
            ProviderError::permanent("use the BMC", format!("the password of {address} is not known")).hint(format!(
                "add `secrets: {{ {name}: {{ env: BMC_PASSWORD }} }}` to the file, and set that variable"
            ))
        })?;
        Ok(Credentials { user: boot.bmc_user.clone().unwrap_or_else(|| "admin".to_owned()), password })
    }

    /// `None` for a machine without one.
    pub(crate) fn of(&self, boot: &BootSettings) -> Result<Option<Bmc>, ProviderError> {
        let Some(address) = &boot.bmc else { return Ok(None) };
        let (credentials, learned) = (self.credentials(address, boot)?, self.learned(address, boot)?);
        let mut open = self.open.lock();
        let entry = open.entry((address.clone(), credentials.user.clone(), learned.is_uefi));
        Ok(Some(entry.or_insert_with(|| Bmc::new(address.clone(), credentials, learned)).clone()))
    }

    /// For calls that are repeated without anybody's request.
    pub(crate) fn for_observing(&self, boot: &BootSettings) -> Option<Bmc> {
        let refused_at = self.known(boot.bmc.as_ref()?).ok()?.refused_at;
        self.of(boot).ok()?.filter(|_| refused_at.is_none_or(|time| time + REFUSAL_PAUSE < Timestamp::now()))
    }

    /// Stores what a call to the BMC of a recorded machine has shown.
    pub(crate) fn noted<T>(&self, bmc: &Bmc, result: Result<T, BmcError>) -> Result<T, ProviderError> {
        let stored = self.documents.update_json(&name(bmc.address()), |known: &mut Known| match &result {
            Ok(_) => {
                let learned = Learned { is_uefi: known.learned.is_uefi, ..bmc.learned() };
                *known = Known { learned, refused_at: None };
            }
            Err(BmcError::PasswordRefused { .. }) => known.refused_at = Some(Timestamp::now()),
            Err(_) => {}
        });
        if let Err(error) = stored {
            tracing::debug!(%error, "cannot store what is known about a BMC");
        }
        result.map_err(|error| failed(&error))
    }

    pub(crate) fn learned(&self, address: &BmcAddress, boot: &BootSettings) -> Result<Learned, ProviderError> {
        let learned = self.known(address)?.learned;
        // Redfish is switched away from UEFI only by the file.
        let seen = learned.is_uefi.filter(|is_uefi| *is_uefi || address.protocol == muster_bmc::Protocol::Ipmi);
        Ok(Learned { is_uefi: boot.boot_mode.map(|mode| mode == BootMode::Uefi).or(seen), ..learned })
    }

    /// The cards that the BMC lists, unless `mac` is among them or the file confirms the pair.
    pub(crate) async fn other_cards(&self, bmc: &Bmc, mac: Mac) -> Result<Vec<Mac>, BmcError> {
        if self.settings.confirmed_bmcs.contains(&(mac, bmc.address().clone())) {
            return Ok(Vec::new());
        }
        let macs: Vec<Mac> = bmc.macs().await?.into_iter().filter_map(|mac| Mac::new(mac).ok()).collect();
        Ok(if macs.contains(&mac) { Vec::new() } else { macs })
    }

    /// Comes before the first order to a BMC that has not yet booted this machine.
    pub(crate) async fn require_match(&self, bmc: &Bmc, mac: Mac) -> Result<(), ProviderError> {
        match self.other_cards(bmc, mac).await {
            Ok(cards) if cards.is_empty() => Ok(()),
            Ok(_) | Err(BmcError::Refused { .. } | BmcError::Unexpected { .. }) => {
                Err(mismatch(&[(mac, bmc.address().clone())]))
            }
            Err(error) => self.noted(bmc, Err(error)),
        }
    }

    /// Takes effect when the BMC is next opened.
    pub(crate) fn change(&self, address: &BmcAddress, change: impl Fn(&mut Learned)) -> Result<(), ProviderError> {
        self.open.lock().retain(|(other, ..), _| other != address);
        Ok(self.documents.update_json(&name(address), |known: &mut Known| change(&mut known.learned))?)
    }

    pub(crate) fn forget(&self, address: &BmcAddress) -> Result<(), ProviderError> {
        Ok(self.documents.remove(&name(address))?)
    }

    fn known(&self, address: &BmcAddress) -> Result<Known, ProviderError> {
        Ok(self.documents.json(&name(address))?.unwrap_or_default())
    }
}

fn name(address: &BmcAddress) -> String {
    muster_stdx::percent_encode(&address.to_string())
}

pub(crate) fn failed(error: &BmcError) -> ProviderError {
    let new = if error.is_temporary() { ProviderError::temporary } else { ProviderError::permanent };
    let accept = matches!(error, BmcError::CertificateChanged { .. }).then_some("; `muster up` asks for that");
    new("use the BMC", chain(error)).hint(format!("{}{}", error.hint(), accept.unwrap_or_default()))
}

pub(crate) fn mismatch(pairs: &[(Mac, BmcAddress)]) -> ProviderError {
    let listed = |text: fn(&(Mac, BmcAddress)) -> String| pairs.iter().map(text).collect::<Vec<_>>().join(", ");
    let message =
        format!("{}, and may control another server", listed(|(mac, bmc)| format!("{bmc} does not list {mac}")));
    ProviderError::permanent("use the BMC", message).hint(format!(
"correct `bmc` or `mac`. Some BMCs leave out cards in slots; then write under `metal`: confirmed_bmcs: {{ {} }}",
listed(|(mac, bmc)| format!("\"{mac}\": \"{bmc}\""))))
}

/// Tries Wake-on-LAN, which nothing confirms.
pub(crate) fn wake(interface: Option<&str>, mac: Mac) {
    if let Some(Err(error)) = interface.map(|interface| muster_bmc::wake_on_lan(interface, mac.bytes())) {
        tracing::debug!(error = chain(&error), "cannot wake a machine");
    }
}
