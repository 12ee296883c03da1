//! Tests the parsers with packets of real firmware, and with changed copies of them.

use muster_netboot::dhcp::{self, option};
use muster_netboot::tftp;
use proptest::prelude::*;
use proptest::sample::{Index, select};
use proptest::test_runner::RngSeed;

use crate::packets::{check_dhcp, check_tftp};

const DHCP: &str = include_str!("../common/dhcp.txt");
const TFTP: &str = include_str!("../common/tftp.txt");

fn recorded(lines: &str) -> Vec<Vec<u8>> {
    let packets = lines.lines().filter(|line| !line.starts_with('#'));
    packets.map(|line| hex::decode(line.rsplit(' ').next().unwrap()).unwrap()).collect()
}

fn changed(lines: &str) -> impl Strategy<Value = Vec<u8>> + use<> {
    let changes = prop::collection::vec((any::<Index>(), any::<u8>()), 0..8);
    (select(recorded(lines)), changes, any::<Option<Index>>()).prop_map(|(mut bytes, changes, end)| {
        for (place, byte) in changes {
            *place.get_mut(&mut bytes) = byte;
        }
        bytes.truncate(end.map_or(bytes.len(), |end| end.index(bytes.len())));
        bytes
    })
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 3000, rng_seed: RngSeed::Fixed(1), failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn changed_packets_keep_the_properties(of_dhcp in changed(DHCP), of_tftp in changed(TFTP)) {
        check_dhcp(&of_dhcp);
        check_tftp(&of_tftp);
    }
}

#[test]
fn packets_of_real_firmware_are_understood() {
    for bytes in recorded(DHCP) {
        let packet = dhcp::Packet::parse(&bytes).unwrap();
        assert!(packet.option(option::VENDOR_CLASS).unwrap().starts_with(b"PXEClient"), "{packet:?}");
    }
    assert!(recorded(TFTP).iter().all(|bytes| tftp::Packet::parse(bytes).is_some()));
}

#[test]
fn a_malformed_option_hides_no_other_and_options_may_be_in_the_file_field() {
    let mut bytes = recorded(DHCP).remove(0);
    bytes.truncate(240);
    bytes.extend([
        option::ARCHITECTURE,
        1,
        7,
        option::OVERLOAD,
        1,
        1,
        option::KIND,
        1,
        1,
        option::USER_CLASS,
        2,
        b'i',
        b'P',
        12,
        9,
    ]);
    bytes[108..113].copy_from_slice(&[option::USER_CLASS, 2, b'X', b'E', 255]);
    assert_eq!(dhcp::Packet::parse(&bytes).unwrap().option(option::USER_CLASS), Some(&b"iPXE"[..]));
}

#[test]
fn options_of_tftp_are_reduced_or_ignored() {
    let bytes = b"\0\x01\\boot\\a.efi\xff\0OCTET\0BLKSIZE\x0065464\0windowsize\x000\0tsize\x000\0other\x001\0";
    let Some(tftp::Packet::Read(request)) = tftp::Packet::parse(bytes) else { panic!("no request") };
    assert_eq!(request.name, "a.efi");
    assert_eq!(request.confirmation(5).unwrap(), b"\0\x06blksize\x001468\0tsize\x005\0");
}
