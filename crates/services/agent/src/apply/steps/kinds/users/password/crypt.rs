//! Creates password hashes in the format of `crypt` with SHA-512. The node may have no tool for this, or one that needs
//! PAM.

use std::io::{self, Read as _};

use sha_crypt::{PasswordHasher as _, ShaCrypt};

const SALT_BYTES: usize = 12;
/// Every `crypt` does so many rounds by default, and some tools do not know the parameter.
const DEFAULT_ROUNDS: &str = "rounds=5000$";

/// Hashes a password with a random salt from the kernel.
pub(super) fn hash(password: &str) -> io::Result<String> {
    let mut salt = [0; SALT_BYTES];
    fs_err::File::open("/dev/urandom")?.read_exact(&mut salt)?;
    let hash = ShaCrypt::SHA512.hash_password_with_salt(password.as_bytes(), &salt).map_err(io::Error::other)?;
    Ok(hash.as_str().replacen(DEFAULT_ROUNDS, "", 1))
}

#[cfg(test)]
mod tests {
    use sha_crypt::PasswordVerifier as _;

    use super::*;

    #[test]
    fn hashes_are_those_of_crypt() {
        // From Ulrich Drepper, "Unix crypt using SHA-256 and SHA-512".
        let known =
            "$6$saltstring$svn8UoSVapNtMuq1ukKS4tPQd8iKwSMHWjl/O817G3uBnIFNjnQJuesI68u4OTLiBFdcbYEdFCoEOfaS35inz1";
        ShaCrypt::SHA512.verify_password(b"Hello world!", known).unwrap();
        let (one, two) = (hash("secret").unwrap(), hash("secret").unwrap());
        assert_ne!(one, two, "each has a salt of its own");
        for hash in [one, two] {
            ShaCrypt::SHA512.verify_password(b"secret", hash.as_str()).unwrap();
            assert_eq!(hash.split('$').map(str::len).collect::<Vec<_>>(), [0, 1, 16, 86], "{hash}");
        }
    }
}
