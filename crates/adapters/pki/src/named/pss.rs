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

#[cfg(test)]
mod tests {
    use aws_lc_rs::rand::SystemRandom;
    use aws_lc_rs::rsa::{KeyPair, KeySize};
    use aws_lc_rs::signature::{KeyPair as _, RSA_PKCS1_SHA256, RSA_PSS_SHA256, RSA_PSS_SHA384, RSA_PSS_SHA512};

    use super::*;

    const MESSAGE: &[u8] = b"to be signed";
    const LENGTH: usize = 256;
    const HASH_LENGTH: usize = 32;
    /// That of the padding, the separator and the salt.
    const BLOCK_LENGTH: usize = LENGTH - HASH_LENGTH - 1;

    /// A key whose modulus is the Mersenne prime of this many bits, so that the test can sign any value.
    struct Signer {
        modulus: BigUint,
        private: BigUint,
    }

    impl Signer {
        const BITS: usize = 2203;
        const EXPONENT: u32 = 65537;

        fn new() -> Self {
            let modulus = (BigUint::from(1_u8) << Self::BITS) - 1_u8;
            let private = BigUint::from(Self::EXPONENT).modinv(&(&modulus - 1_u8)).unwrap();
            Self { modulus, private }
        }

        fn accepts(&self, encoded: &[u8]) -> bool {
            let signature = BigUint::from_bytes_be(encoded).modpow(&self.private, &self.modulus);
            self.accepts_signature(&signature)
        }

        fn accepts_signature(&self, signature: &BigUint) -> bool {
            let long = |tag: u8, content: &[u8]| {
                [&[tag, 0x82][..], &u16::try_from(content.len()).unwrap().to_be_bytes(), content].concat()
            };
            let key = long(0x30, &[long(2, &self.modulus.to_bytes_be()), vec![2, 3, 1, 0, 1]].concat());
            is_valid(&key, MESSAGE, &signature.to_bytes_be())
        }
    }

    /// `block` is what gets masked, and `salt` what gets hashed. In a valid encoding, the block ends with 1 and that salt.
    fn encode(block: &[u8], salt: &[u8], first_bits: u8) -> Vec<u8> {
        let hash = |parts: &[&[u8]]| digest::digest(&digest::SHA256, &parts.concat()).as_ref().to_vec();
        let salted = hash(&[&[0; 8], &hash(&[MESSAGE]), salt]);
        let mask = (0..16_u32).flat_map(|counter| hash(&[&salted, &counter.to_be_bytes()]));
        let mut masked: Vec<u8> = block.iter().zip(mask).map(|(byte, mask)| byte ^ mask).collect();
        masked[0] &= first_bits;
        [masked, salted, vec![TRAILER]].concat()
    }

    fn block(length: usize, separator: u8, salt: &[u8]) -> Vec<u8> {
        [&vec![0; length - salt.len() - 1][..], &[separator], salt].concat()
    }

    fn is_accepted(encoded: &[u8]) -> bool {
        encodes(encoded, 0x7f, MESSAGE, &digest::SHA256)
    }

    #[test]
    fn signatures_of_another_implementation_are_valid_only_for_their_message_and_padding() {
        let pair = KeyPair::generate(KeySize::Rsa2048).unwrap();
        let key = pair.public_key().as_ref();
        for (padding, is_pss) in
            [(&RSA_PSS_SHA256, true), (&RSA_PSS_SHA384, true), (&RSA_PSS_SHA512, true), (&RSA_PKCS1_SHA256, false)]
        {
            let mut signature = [0; LENGTH];
            pair.sign(padding, &SystemRandom::new(), MESSAGE, &mut signature).unwrap();
            assert_eq!(is_valid(key, MESSAGE, &signature), is_pss);
            assert!(!is_valid(key, b"another message", &signature));
            assert!(!is_valid(key, MESSAGE, &signature[1..LENGTH - 1]));
        }
        for signature in [&[][..], &[0; LENGTH], &[1], &[0xff; LENGTH]] {
            assert!(!is_valid(key, MESSAGE, signature));
        }
    }

    #[test]
    fn salts_may_have_any_length_but_every_bit_of_an_encoding_counts() {
        for length in [0, 1, HASH_LENGTH, BLOCK_LENGTH - 1] {
            let salt = vec![7; length];
            let valid = encode(&block(BLOCK_LENGTH, 1, &salt), &salt, 0x7f);
            assert!(is_accepted(&valid), "{length}");
            // The first bit is not part of the value.
            for bit in 1..LENGTH * 8 {
                let mut changed = valid.clone();
                changed[bit / 8] ^= 0x80 >> (bit % 8);
                assert!(!is_accepted(&changed), "bit {bit} with a salt of {length} bytes");
            }
        }
    }

    #[test]
    fn malformed_padding_is_refused_although_the_hash_is_right() {
        let salt = [7; HASH_LENGTH];
        let mut malformed = Vec::from([0, 2, 0x81, 0xff].map(|separator| block(BLOCK_LENGTH, separator, &salt)));
        for (at, byte) in [(0, 1), (0, 0x40), (1, 1), (100, 0xff), (BLOCK_LENGTH - HASH_LENGTH - 2, 1)] {
            let mut padded = block(BLOCK_LENGTH, 1, &salt);
            padded[at] = byte;
            malformed.push(padded);
        }
        for block in malformed {
            assert!(!is_accepted(&encode(&block, &salt, 0x7f)), "{block:?}");
        }
        assert!(!is_accepted(&encode(&[0; BLOCK_LENGTH], &[], 0x7f)));
    }

    #[test]
    fn values_that_exceed_their_bits_or_the_modulus_are_refused() {
        let signer = Signer::new();
        let salt = [7; HASH_LENGTH];
        // The value has two bits in its first byte.
        let mut encoded = encode(&block(Signer::BITS.div_ceil(8) - HASH_LENGTH - 1, 1, &salt), &salt, 0b11);
        assert!(signer.accepts(&encoded));

        let signature = BigUint::from_bytes_be(&encoded).modpow(&signer.private, &signer.modulus);
        assert!(!signer.accepts_signature(&(signature + &signer.modulus)));
        encoded[0] |= 0b100;
        assert!(!signer.accepts(&encoded));
    }
}
