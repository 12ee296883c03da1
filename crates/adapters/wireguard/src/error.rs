//! Defines why a tunnel cannot be set up or reached.

use std::io;

use crate::INTERFACE;

#[derive(Debug, thiserror::Error)]
pub enum TunnelError {
    #[error("cannot use the files of the tunnel")]
    Files(#[from] io::Error),
    #[error("the interface {INTERFACE} exists, and Muster has not created it")]
    Foreign,
    #[error("the interface {INTERFACE} was removed")]
    Removed,
    #[error("cannot {operation} the interface {INTERFACE}")]
    Interface {
        operation: &'static str,
        #[source]
        source: Box<dyn std::error::Error + Send + Sync>,
    },
    #[error("cannot open /dev/net/tun; a container needs that device and the capability NET_ADMIN")]
    Tun(#[source] std::io::Error),
    #[error("cannot listen on UDP port {port}")]
    Port {
        port: u16,
        #[source]
        source: Box<dyn std::error::Error + Send + Sync>,
    },
    #[error("the range {range} of the VPN overlaps {network}, which this machine uses")]
    Overlap { range: crate::Range, network: ipnet::Ipv4Net },
    #[error("the process of the tunnel does not end")]
    Stuck,
    #[error("this is not a complete token of `muster vpn invite`")]
    Token,
    #[error("the invitation has expired")]
    Expired,
    #[error("no hub has accepted the invitation: it was used or replaced, or UDP to {endpoints} is blocked")]
    NotAccepted { endpoints: String },
}

impl TunnelError {
    pub(crate) fn interface<E: Into<Box<dyn std::error::Error + Send + Sync>>>(
        operation: &'static str,
    ) -> impl FnOnce(E) -> Self {
        move |source| Self::Interface { operation, source: source.into() }
    }
}
