//! Writes the profile with which a person connects, in the format of `wg-quick` and the apps of WireGuard.

use std::net::Ipv4Addr;

use muster_types::Redacted;
use qrcode::render::unicode::Dense1x2;
use qrcode::{EcLevel, QrCode};

use crate::{PrivateKey, PublicKey, Range};

pub struct Profile {
    /// `None` if the person has made the key.
    pub key: Option<PrivateKey>,
    pub address: Ipv4Addr,
    pub range: Range,
    pub mtu: u16,
    pub hub_key: PublicKey,
    pub endpoint: String,
}

impl Profile {
    /// It names no name server, and routes only the range.
    pub fn text(&self) -> Redacted<String> {
        let Self { key, address, range, mtu, hub_key, endpoint } = self;
        let key = key.clone().map_or_else(|| "YOUR-PRIVATE-KEY".to_owned(), String::from);
        Redacted::new(format!(
            "[Interface]\nPrivateKey = {key}\nAddress = {address}/32\nMTU = {mtu}\n\n\
             [Peer]\nPublicKey = {hub_key}\nEndpoint = {endpoint}\nAllowedIPs = {range}\nPersistentKeepalive = 15\n"
        ))
    }
}

/// Draws a text for a terminal with light letters on a dark ground. `None` if it is too long.
pub fn qr_code(text: &str) -> Option<String> {
    let code = QrCode::with_error_correction_level(text, EcLevel::L).ok()?;
    Some(code.render::<Dense1x2>().dark_color(Dense1x2::Light).light_color(Dense1x2::Dark).build())
}
