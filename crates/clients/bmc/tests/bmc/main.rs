//! Tests the client with `ipmi_sim` and sushy-tools, and with a scripted server for the faults of vendors.

#![cfg(test)]

mod address;
mod rack;
mod vendors;

use muster_bmc::{Bmc, Credentials, Learned};
use muster_types::Redacted;

fn bmc(address: &str, password: &str, learned: Learned) -> Bmc {
    let credentials = Credentials { user: "admin".to_owned(), password: Redacted::new(password.to_owned()) };
    Bmc::new(address.parse().unwrap(), credentials, learned)
}
