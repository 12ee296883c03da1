//! Speaks IPMI 2.0 by running `ipmitool`, which gets the password in its environment.

use std::io;
use std::process::Stdio;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use muster_types::OneLine;
use parking_lot::Mutex;
use tokio::process::Command;

use crate::types::Action;
use crate::{BmcAddress, BmcError, BootDevice, Credentials, Facts, Learned, Off, Power};

/// The suites with encryption, the better one first. ipmitool's own detection stalls with some BMCs.
const CIPHER_SUITES: [u8; 2] = [17, 3];
const TIMEOUT: Duration = Duration::from_secs(45);
/// Get System Boot Options, parameter 5: the boot flags (IPMI 2.0, section 28.13).
const GET_BOOT_FLAGS: [&str; 6] = ["raw", "0x00", "0x09", "0x05", "0x00", "0x00"];
const DEVICE_BITS: u8 = 0x3c;

pub(crate) struct Ipmi {
    address: BmcAddress,
    credentials: Credentials,
    is_uefi: Option<bool>,
    cipher_suite: Mutex<Option<u8>>,
    is_refused: AtomicBool,
}

#[derive(Debug, PartialEq, Eq)]
enum Failure {
    Password,
    CipherSuite,
    Busy,
    Silence,
    Command,
}

impl Ipmi {
    pub(crate) fn new(address: BmcAddress, credentials: Credentials, learned: &Learned) -> Self {
        let cipher_suite = Mutex::new(learned.cipher_suite.filter(|suite| CIPHER_SUITES.contains(suite)));
        Self { address, credentials, is_uefi: learned.is_uefi, cipher_suite, is_refused: AtomicBool::new(false) }
    }

    pub(crate) fn name(&self) -> String {
        self.address.to_string()
    }

    pub(crate) fn cipher_suite(&self) -> Option<u8> {
        *self.cipher_suite.lock()
    }

    pub(crate) async fn power(&self) -> Result<Power, BmcError> {
        let printed = self.run("report the power", &["chassis", "power", "status"]).await?;
        match printed.lines().find_map(|line| line.trim().strip_prefix("Chassis Power is ")) {
            Some("on") => Ok(Power::On),
            Some("off") => Ok(Power::Off),
            _ => Err(BmcError::Unexpected { bmc: self.name(), missing: "the state of the power" }),
        }
    }

    pub(crate) async fn act(&self, action: Action) -> Result<(), BmcError> {
        let word = match action {
            Action::On => "on",
            Action::Off(Off::Soft) => "soft",
            Action::Off(Off::Forced) => "off",
            Action::Reset => "reset",
        };
        self.run("change the power", &["chassis", "power", word]).await.map(drop)
    }

    /// Returns whether the BMC shows the device afterwards. Its timer of 60 seconds is left alone: some BMCs fail without it.
    pub(crate) async fn set_device(&self, device: BootDevice) -> Result<bool, BmcError> {
        let (word, bits) = match device {
            BootDevice::Network => ("pxe", 0x04),
            BootDevice::Disk => ("disk", 0x08),
        };
        let mut words = vec!["chassis", "bootdev", word];
        words.extend(self.is_uefi.unwrap_or(true).then_some("options=efiboot"));
        self.run("set the boot device", &words).await?;
        Ok(self.boot_flags().await?[1] & DEVICE_BITS == bits)
    }

    pub(crate) async fn clear_device(&self) -> Result<(), BmcError> {
        self.run("clear the boot device", &["chassis", "bootdev", "none"]).await.map(drop)
    }

    pub(crate) async fn describe(&self) -> Result<Facts, BmcError> {
        let printed = self.run("describe itself", &["mc", "info"]).await?;
        let pairs = printed.lines().filter_map(|line| line.split_once(':'));
        let mut facts: Facts = pairs.map(|(key, value)| (key.trim().to_owned(), value.trim().to_owned())).collect();
        facts.retain(|key, _| {
            ["Firmware", "IPMI", "Manufacturer", "Product"].iter().any(|start| key.starts_with(start))
        });
        facts.insert(
            "Boot flags".to_owned(),
            self.boot_flags().await.map_or_else(|error| error.to_string(), hex::encode),
        );
        facts.extend(self.cipher_suite().map(|suite| ("Cipher suite".to_owned(), suite.to_string())));
        Ok(facts)
    }

    /// Logs in once before, which finds the cipher suite and gives the usual errors.
    pub(crate) async fn console_command(&self) -> Result<Command, BmcError> {
        self.power().await?;
        let mut command = self.command(self.cipher_suite().unwrap_or(CIPHER_SUITES[0]))?;
        command.args(["sol", "activate"]);
        Ok(command)
    }

    async fn boot_flags(&self) -> Result<[u8; 2], BmcError> {
        let printed = self.run("report the boot device", &GET_BOOT_FLAGS).await?;
        let bytes: Result<Vec<u8>, _> = printed.split_whitespace().map(|byte| u8::from_str_radix(byte, 16)).collect();
        match bytes.as_deref() {
            Ok(&[_version, _parameter, first, second, ..]) => Ok([first, second]),
            _ => Err(BmcError::Unexpected { bmc: self.name(), missing: "the boot flags" }),
        }
    }

    /// Another suite is tried only if no session was opened, so no command is sent twice.
    async fn run(&self, action: &'static str, words: &[&str]) -> Result<String, BmcError> {
        let refused = || BmcError::PasswordRefused { bmc: self.name(), user: self.credentials.user.clone() };
        if self.is_refused.load(Ordering::Relaxed) {
            return Err(refused());
        }
        let (mut suites, known) = (CIPHER_SUITES, self.cipher_suite());
        suites.sort_by_key(|suite| Some(*suite) != known);
        let mut cause = String::new();
        for suite in suites {
            let mut command = self.command(suite)?;
            // Only `-v` tells why a session has failed.
            command.arg("-v").args(words).stdin(Stdio::null()).kill_on_drop(true);
            let silence = || BmcError::Unreachable { bmc: self.name(), cause: "no response by IPMI".to_owned() };
            let output = tokio::time::timeout(TIMEOUT, command.output()).await.map_err(|_| silence())?;
            let output = output.map_err(|source| BmcError::Ipmitool { source })?;
            let (printed, errors) = (String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
            if output.status.success() {
                *self.cipher_suite.lock() = Some(suite);
                return Ok(printed.into_owned());
            }
            let message = last_lines(&errors);
            match classify(&format!("{printed}{errors}")) {
                Failure::CipherSuite => cause = message,
                Failure::Password => {
                    self.is_refused.store(true, Ordering::Relaxed);
                    return Err(refused());
                }
                Failure::Busy => return Err(BmcError::Busy { bmc: self.name(), message }),
                Failure::Silence => return Err(BmcError::Unreachable { bmc: self.name(), cause: message }),
                Failure::Command => return Err(BmcError::Refused { bmc: self.name(), action, message }),
            }
        }
        Err(BmcError::Encryption { bmc: self.name(), cause })
    }

    fn command(&self, suite: u8) -> Result<Command, BmcError> {
        let missing = || BmcError::Ipmitool { source: io::Error::new(io::ErrorKind::NotFound, "it is not installed") };
        let mut command = Command::new(muster_sys::find_program("ipmitool").ok_or_else(missing)?);
        command.args(["-I", "lanplus", "-N", "2", "-R", "2", "-E", "-C", &suite.to_string()]);
        command.args(["-H", &self.address.host, "-p", &self.address.port.unwrap_or(623).to_string()]);
        command.args(["-U", &self.credentials.user]);
        command.env("IPMITOOL_PASSWORD", self.credentials.password.expose()).env("LC_ALL", "C");
        Ok(command)
    }
}

/// The texts are those of ipmitool 1.8.18 and 1.8.19.
fn classify(printed: &str) -> Failure {
    let printed = printed.to_ascii_lowercase();
    let has = |texts: &[&str]| texts.iter().any(|text| printed.contains(text));
    if has(&["insufficient resources", "out of space", "node busy"]) {
        Failure::Busy
    } else if has(&["unauthorized role", "invalid role", "set session privilege level to administrator failed"]) {
        Failure::Command
    } else if has(&[
        "hmac is invalid",
        "unauthorized name",
        "invalid name length",
        "integrity check value",
        "is longer than",
        "is too long",
    ]) {
        Failure::Password
    } else if has(&["error in open session response", "unsupported cipher suite", "is not what we requested"]) {
        Failure::CipherSuite
    } else if has(&["rakp 2 message indicates an error"]) {
        Failure::Password
    } else if has(&["unable to establish", "no response", "no valid response", "unable to send raw command"])
        && !has(&["rsp=0x"])
    {
        Failure::Silence
    } else {
        Failure::Command
    }
}

/// The end of what ipmitool has printed, on one line.
pub(crate) fn last_lines(printed: &str) -> String {
    let is_noise = |line: &str| {
        [
            "Loading IANA",
            "IANA PEN",
            "Running Get",
            "Error response 0x",
            "Invalid completion code",
            "Discovered IPMB",
            "tcgetattr",
            "tcsetattr",
        ]
        .iter()
        .any(|start| line.starts_with(start))
    };
    let lines: Vec<&str> = printed.lines().map(str::trim).filter(|line| !line.is_empty() && !is_noise(line)).collect();
    OneLine(&lines[lines.len().saturating_sub(2)..].join("; ")).to_string()
}
