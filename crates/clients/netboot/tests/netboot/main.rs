//! Tests the boot service with real and scripted clients, its parsers, and its explanations.

#![cfg(test)]

mod config;
#[path = "../common/packets.rs"]
mod packets;
mod parsers;
mod served;

use muster_netboot::{Addressing, Boot, BootConfig, BootMachine, InterfaceChoice, Linux, Mac, dhcp, tftp};
use muster_testkit::pxe::Machine;

const PORT: u16 = 8080;

fn mac_of(machine: Machine) -> Mac {
    Mac::new(machine.mac()).unwrap()
}

fn linux() -> Linux {
    let initrds = vec!["initrd".to_owned(), "extra".to_owned()];
    Linux { kernel: "vmlinuz".to_owned(), initrds, arguments: vec!["quiet".to_owned()] }
}

/// The service gives addresses to the first machines, which boot Linux.
fn config_of(machines: u8) -> BootConfig {
    let (gateway, dns) = (Some([10, 93, 0, 254].into()), vec![[10, 93, 0, 53].into()]);
    let addressing = Addressing::Own { subnet: "10.93.0.0/16".parse().unwrap(), gateway, dns };
    let listed =
        |machine| BootMachine::new(mac_of(machine), format!("m{}", machine.0), machine.address(), Boot::Linux(linux()));
    let machines = (1..=machines).map(Machine).map(listed).collect();
    BootConfig { machines, ..BootConfig::new(InterfaceChoice::Name("boot0".to_owned()), addressing, PORT) }
}
