//! The operations on a BMC, whatever its protocol.

use std::sync::Arc;
use std::time::Duration;

use muster_stdx::Backoff;

use crate::ipmi::Ipmi;
use crate::redfish::Redfish;
use crate::types::Action;
use crate::{BmcAddress, BmcError, BootDevice, Console, Credentials, Facts, Learned, Off, Power, Protocol};

/// How long an order is repeated while the BMC is busy.
const BUSY_TIME: Duration = Duration::from_secs(20);
const POWER_OFF_TIME: Duration = Duration::from_mins(1);

/// Clones share what was learned, and take turns: BMCs have few sessions.
#[derive(Clone)]
pub struct Bmc(Arc<Inner>);

struct Inner {
    address: BmcAddress,
    learned: Learned,
    redfish: Option<Redfish>,
    /// Also for Redfish, which has no console.
    ipmi: Ipmi,
    turn: tokio::sync::Mutex<()>,
}

impl Bmc {
    /// Contacts nobody.
    pub fn new(address: BmcAddress, mut credentials: Credentials, learned: Learned) -> Self {
        if let Some(user) = &address.user {
            credentials.user.clone_from(user);
        }
        let redfish = (address.protocol == Protocol::Redfish).then(|| Redfish::new(&address, &credentials, &learned));
        let port = address.port.filter(|_| address.protocol == Protocol::Ipmi);
        let of_ipmi = BmcAddress { protocol: Protocol::Ipmi, port, system: None, ..address.clone() };
        let ipmi = Ipmi::new(of_ipmi, credentials, &learned);
        Self(Arc::new(Inner { address, learned, redfish, ipmi, turn: tokio::sync::Mutex::default() }))
    }

    pub fn address(&self) -> &BmcAddress {
        &self.0.address
    }

    /// What to pass to `new` next time.
    pub fn learned(&self) -> Learned {
        let mut learned = Learned { cipher_suite: self.0.ipmi.cipher_suite(), ..self.0.learned.clone() };
        if let Some(redfish) = &self.0.redfish {
            (learned.certificate, learned.system) = (redfish.certificate(), redfish.system_path());
        }
        learned
    }

    pub async fn power(&self) -> Result<Power, BmcError> {
        let _turn = self.0.turn.lock().await;
        self.read_power().await
    }

    /// Does nothing to a machine that is on. Like all orders, it returns when the BMC has accepted it.
    pub async fn power_on(&self) -> Result<(), BmcError> {
        self.change(|power| (power == Power::Off).then_some(Action::On)).await
    }

    /// Does nothing to a machine that is off.
    pub async fn power_off(&self, how: Off) -> Result<(), BmcError> {
        self.change(|power| (power == Power::On).then_some(Action::Off(how))).await
    }

    /// Restarts the machine without asking its operating system, or turns it on if it is off.
    pub async fn reset(&self) -> Result<(), BmcError> {
        self.change(|power| Some(start(power))).await
    }

    /// Sets the device of the next boot, and reads it back. Many BMCs forget it after a minute: prefer `boot_from`.
    pub async fn boot_once(&self, device: BootDevice) -> Result<(), BmcError> {
        let _turn = self.0.turn.lock().await;
        self.keep_device(device).await
    }

    /// `boot_once`, directly followed by `reset`. If the BMC only switches the power, returns why the firmware's boot order applies.
    pub async fn boot_from(&self, device: BootDevice) -> Result<Option<BmcError>, BmcError> {
        let _turn = self.0.turn.lock().await;
        let mut power = self.read_power().await?;
        let mut kept = self.keep_device(device).await;
        // A machine that never leaves its self-test takes settings only while it is off.
        if power == Power::On && matches!(kept, Err(BmcError::Busy { .. })) {
            self.cut_power().await?;
            (power, kept) = (Power::Off, self.keep_device(device).await);
        }
        let problem = match kept {
            Err(
                error @ (BmcError::BootDeviceNotKept { .. } | BmcError::Refused { .. } | BmcError::Unexpected { .. }),
            ) => Some(error),
            other => other.map(|()| None)?,
        };

        let started = self.act(start(power)).await;
        if started.is_err() {
            // The first error is the one to report.
            self.clear_device().await.ok();
        }
        started.map(|()| problem)
    }

    /// The value of `Learned::is_uefi` to try on a machine that has stayed silent. Redfish is never switched away from UEFI,
    /// since some BMCs keep that setting.
    pub async fn other_mode(&self) -> Result<Option<bool>, BmcError> {
        let _turn = self.0.turn.lock().await;
        match &self.0.redfish {
            Some(redfish) => Ok(redfish.is_legacy().await?.then_some(true)),
            None => Ok(Some(self.0.learned.is_uefi == Some(false))),
        }
    }

    /// Only reads, and leaves out serial numbers.
    pub async fn describe(&self) -> Result<Facts, BmcError> {
        let _turn = self.0.turn.lock().await;
        match &self.0.redfish {
            Some(redfish) => redfish.describe().await,
            None => self.0.ipmi.describe().await,
        }
    }

    /// The addresses of the machine's network cards. Empty if the BMC does not report them, as with IPMI. BMCs often leave out
    /// cards in slots.
    pub async fn macs(&self) -> Result<Vec<[u8; 6]>, BmcError> {
        let _turn = self.0.turn.lock().await;
        match &self.0.redfish {
            Some(redfish) => redfish.macs().await,
            None => Ok(Vec::new()),
        }
    }

    /// Opens serial over LAN; for Redfish, by IPMI at the same host. It never ends somebody else's session.
    pub async fn console(&self) -> Result<Console, BmcError> {
        // IPMI has no certificate. This keeps a refused password, or a changed BMC, from getting another attempt.
        if self.0.redfish.is_some() {
            self.power().await?;
        }
        let command = {
            let _turn = self.0.turn.lock().await;
            self.0.ipmi.console_command().await?
        };
        Console::open(command, self.0.ipmi.name()).await
    }

    async fn change(&self, action: impl FnOnce(Power) -> Option<Action>) -> Result<(), BmcError> {
        let _turn = self.0.turn.lock().await;
        match action(self.read_power().await?) {
            Some(action) => self.act(action).await,
            None => Ok(()),
        }
    }

    async fn read_power(&self) -> Result<Power, BmcError> {
        match &self.0.redfish {
            Some(redfish) => redfish.power().await,
            None => self.0.ipmi.power().await,
        }
    }

    async fn act(&self, action: Action) -> Result<(), BmcError> {
        match self.order(action).await {
            Err(BmcError::Refused { .. }) if action == Action::Reset => {
                self.cut_power().await?;
                self.order(Action::On).await
            }
            result => result,
        }
    }

    async fn cut_power(&self) -> Result<(), BmcError> {
        self.order(Action::Off(Off::Forced)).await?;
        let mut backoff = Backoff::from_millis(500, 2000).within(POWER_OFF_TIME);
        while self.read_power().await? == Power::On && backoff.wait().await {}
        Ok(())
    }

    async fn order(&self, action: Action) -> Result<(), BmcError> {
        while_busy(|| async {
            match &self.0.redfish {
                Some(redfish) => redfish.act(action).await,
                None => self.0.ipmi.act(action).await,
            }
        })
        .await
    }

    async fn set_device(&self, device: BootDevice) -> Result<bool, BmcError> {
        match &self.0.redfish {
            Some(redfish) => Box::pin(redfish.set_device(device)).await,
            None => self.0.ipmi.set_device(device).await,
        }
    }

    async fn clear_device(&self) -> Result<(), BmcError> {
        match &self.0.redfish {
            Some(redfish) => Box::pin(redfish.clear_device()).await,
            None => self.0.ipmi.clear_device().await,
        }
    }

    /// Some BMCs show a new setting only after a moment, and some drop the first one.
    async fn keep_device(&self, device: BootDevice) -> Result<(), BmcError> {
        let mut backoff = Backoff::from_millis(500, 2000).tries(4);
        loop {
            if while_busy(|| self.set_device(device)).await? {
                return Ok(());
            }
            if !backoff.wait().await {
                return Err(BmcError::BootDeviceNotKept { bmc: self.0.address.to_string(), device });
            }
        }
    }
}

async fn while_busy<T, F: Future<Output = Result<T, BmcError>>>(call: impl FnMut() -> F) -> Result<T, BmcError> {
    let backoff = Backoff::from_millis(500, 4000).within(BUSY_TIME);
    Box::pin(backoff.retry(call, |error| matches!(error, BmcError::Busy { .. }))).await
}

fn start(power: Power) -> Action {
    match power {
        Power::On => Action::Reset,
        Power::Off => Action::On,
    }
}

impl std::fmt::Debug for Bmc {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Bmc({})", self.0.address)
    }
}
