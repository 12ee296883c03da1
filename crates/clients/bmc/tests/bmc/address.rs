//! Tests the spelling of addresses.

use muster_bmc::{AddressError, BmcAddress};

#[test]
fn addresses_are_printed_in_one_spelling() {
    for (text, printed) in [
        (" IPMI://BMC-1.example.org/ ", "ipmi://bmc-1.example.org"),
        ("ipmi://ADMIN@192.0.2.1:6230", "ipmi://ADMIN@192.0.2.1:6230"),
        ("redfish://me@site@[2001:DB8::1]:8443/redfish/v1/", "redfish://me@site@[2001:db8::1]:8443"),
        ("redfish+https://b/redfish/v1/Systems/Node.1/", "redfish://b/redfish/v1/Systems/Node.1"),
    ] {
        let address: BmcAddress = text.parse().unwrap();
        assert_eq!(address.to_string(), printed);
        assert_eq!(printed.parse(), Ok(address));
    }
}

#[test]
fn mistakes_are_named() {
    for (text, error) in [
        ("192.0.2.1", AddressError::Scheme),
        ("https://192.0.2.1", AddressError::Scheme),
        ("ipmi://admin:secret@b", AddressError::Password),
        ("redfish://admin:se/c@ret@b", AddressError::Password),
        ("ipmi://", AddressError::Host),
        ("ipmi://-I", AddressError::Host),
        ("ipmi://2001:db8::1", AddressError::Host),
        ("ipmi://b:0", AddressError::Port),
        ("ipmi://b:70000", AddressError::Port),
        ("ipmi://b/redfish/v1/Systems/1", AddressError::Path),
        ("redfish://b/login.html", AddressError::Path),
    ] {
        assert_eq!(text.parse::<BmcAddress>(), Err(error), "{text}");
    }
}
