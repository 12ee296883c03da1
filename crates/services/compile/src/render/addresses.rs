//! The addresses that a node has besides the one which its peers use.

use std::net::IpAddr;

use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct OtherAddresses {
    /// Set while the node's own address is that of a tunnel.
    pub site: Option<IpAddr>,
    /// Set if the machine is reached from outside at another address than within its site.
    pub public: Option<IpAddr>,
}

impl OtherAddresses {
    /// The values for the templates of a node with this address.
    pub(crate) fn named(self, own: IpAddr) -> [(&'static str, String); 3] {
        let site = self.site.unwrap_or(own);
        [
            ("site_address", site.to_string()),
            ("public_address", self.public.unwrap_or(site).to_string()),
            ("tunnel_address", self.site.map(|_| own.to_string()).unwrap_or_default()),
        ]
    }
}
