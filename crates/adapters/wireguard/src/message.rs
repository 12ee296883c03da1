//! The datagrams that nodes exchange inside the tunnels. WireGuard has authenticated the address of their sender.

use crate::PublicKey;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Message {
    /// `hears`: whether the sender gets replies.
    Probe { hears: bool },
    /// A hub sets one bit for each address of the range to which it can forward.
    Reply { reachable: Vec<u8> },
    /// An invited machine registers its lasting key.
    Register(PublicKey),
}

impl Message {
    pub(crate) fn encode(&self) -> Vec<u8> {
        match self {
            Self::Probe { hears } => vec![1, u8::from(*hears)],
            Self::Reply { reachable } => [&[2], &reachable[..]].concat(),
            Self::Register(key) => [&[3], &key.0[..]].concat(),
        }
    }

    pub(crate) fn decode(bytes: &[u8]) -> Option<Self> {
        match bytes {
            [1, hears, ..] => Some(Self::Probe { hears: *hears == 1 }),
            [2, reachable @ ..] => Some(Self::Reply { reachable: reachable.to_vec() }),
            [3, key @ ..] => key.try_into().ok().map(|key| Self::Register(PublicKey(key))),
            _ => None,
        }
    }
}
