//! Verifies signatures of RSA-PSS (RFC 8017, sections 8.1.2 and 9.1.2). Only public values are involved.
//!
//! aws-lc-rs requires a salt as long as the digest, but OpenSSL 3.0 uses the longest that fits.

use aws_lc_rs::digest::{self, Algorithm};
use x509_parser::num_bigint::BigUint;
use x509_parser::prelude::FromDer as _;
use x509_parser::public_key::RSAPublicKey;

const TRAILER: u8 = 0xbc;

/// `key` is in the format of PKCS #1.
pub(super) fn is_valid(key: &[u8], message: &[u8], signature: &[u8]) -> bool {
    let Ok((_, key)) = RSAPublicKey::from_der(key) else { return false };
    let [modulus, exponent, signature] = [key.modulus, key.exponent, signature].map(BigUint::from_bytes_be);
    if !(2048..=8192).contains(&modulus.bits()) || !(2..=33).contains(&exponent.bits()) || signature >= modulus {
        return false;
    }

    let (value, bits) = (signature.modpow(&exponent, &modulus), modulus.bits() - 1);
    if value.bits() > bits {
        return false;
    }
    let mut encoded = value.to_bytes_le();
    encoded.resize(usize::try_from(bits.div_ceil(8)).unwrap_or_default(), 0);
    encoded.reverse();

    let first_bits = 0xff >> (bits.next_multiple_of(8) - bits);
    let algorithms = [&digest::SHA256, &digest::SHA384, &digest::SHA512];
    algorithms.into_iter().any(|algorithm| encodes(&encoded, first_bits, message, algorithm))
}

/// `first_bits` selects the bits of the first byte that belong to the value.
fn encodes(encoded: &[u8], first_bits: u8, message: &[u8], algorithm: &'static Algorithm) -> bool {
    let hash = |parts: &[&[u8]]| digest::digest(algorithm, &parts.concat()).as_ref().to_vec();
    let [rest @ .., TRAILER] = encoded else { return false };
    let (masked, expected) = rest.split_at(rest.len() - algorithm.output_len());

    let mask = (0..u32::MAX).flat_map(|counter| hash(&[expected, &counter.to_be_bytes()]));
    let mut block: Vec<u8> = masked.iter().zip(mask).map(|(byte, mask)| byte ^ mask).collect();
    block[0] &= first_bits;

    let padding = block.iter().take_while(|byte| **byte == 0).count();
    let [1, salt @ ..] = &block[padding..] else { return false };
    hash(&[&[0; 8], &hash(&[message]), salt]) == expected
}
