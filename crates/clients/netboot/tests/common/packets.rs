//! Properties of the parsers of DHCP and TFTP, for property tests and for fuzzing.

use crate::{dhcp, tftp};

/// Whatever is read can be written, and is then read as the same.
pub(crate) fn check_dhcp(bytes: &[u8]) {
    if let Some(packet) = dhcp::Packet::parse(bytes) {
        assert_eq!(dhcp::Packet::parse(&packet.to_bytes()), Some(packet));
    }
}

/// No request names a folder, or gets options that the server cannot keep to.
pub(crate) fn check_tftp(bytes: &[u8]) {
    if let Some(tftp::Packet::Read(request)) = tftp::Packet::parse(bytes) {
        assert!(!request.name.contains(['/', '\\', '\0']));
        assert!(request.block_bytes.is_none_or(|bytes| (8..=tftp::BLOCK_BYTES_MAX).contains(&bytes)));
        assert!(request.window.is_none_or(|blocks| (1..=tftp::WINDOW_MAX).contains(&blocks)));
        assert!(request.timeout.is_none_or(|timeout| (1..=255).contains(&timeout.as_secs())));
        assert!(request.confirmation(u64::MAX).is_none_or(|packet| packet.len() <= 512 && packet.ends_with(&[0])));
    }
}
