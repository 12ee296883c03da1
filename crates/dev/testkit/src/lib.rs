//! Support for tests of the whole program: a sandbox to run it in, and checks for what it leaves on the machine.
//!
//! All functions panic when they fail: a test that cannot be set up has failed.

mod cloud_machines;
mod debian;
pub mod ec2;
pub mod guide;
pub mod lab;
mod machine;
mod network;
mod python;
mod qemu;
pub mod recovery;
mod run;
mod sandbox;
mod scale;
mod servers;
pub mod services;
mod ssh_hosts;
pub mod storage;
mod stripped;
mod traces;
mod user;
mod wait;

pub use cloud_machines::{Boot, CloudMachines};
pub use debian::repository::{Package, Repository};
pub use lab::Lab;
pub use machine::ports::free_port;
pub use machine::{require_networks, require_nodes, require_nodes_as_plain_user, supports_nodes};
pub use network::nat_sites::NatSites;
pub use network::{Inside, Network, Rack, pxe};
pub use python::python;
pub use qemu::Qemu;
pub use run::says::{Texts, assert_says};
pub use run::{Output, Running, copy_program};
pub use sandbox::{Sandbox, images};
pub use scale::{count, figure, skipped};
pub use servers::http_mock::{HttpMock, Received};
pub use servers::kubernetes;
pub use servers::mail::{Mail, MailSecurity, MailServer};
pub use servers::postgres::Postgres;
pub use servers::{Certificate, Server};
pub use ssh_hosts::{Imitation, SshHosts, TOOLS, UsedHost};
pub use stripped::{
    install_older, install_release, install_released, program_for_hosts, program_of_soak, replace_program, stripped,
};
pub use traces::Traces;
pub use wait::{PATIENCE, wait_for};
