//! Compares releases of Muster with this program, to decide what has to be upgraded.

use std::cmp::Ordering;

/// The release of this program.
pub const RELEASE: &str = env!("CARGO_PKG_VERSION");

/// Whether this program is an upgrade from that release.
pub fn is_older(release: &str) -> bool {
    compare(release, RELEASE).is_lt()
}

/// Whether this program would be a downgrade from that release.
pub fn is_newer(release: &str) -> bool {
    compare(release, RELEASE).is_gt()
}

/// Compares by the numbers, and ignores suffixes such as `-rc1`.
pub fn compare(one: &str, other: &str) -> Ordering {
    numbers(one).cmp(&numbers(other))
}

fn numbers(release: &str) -> [u64; 3] {
    let plain = release.split(['-', '+']).next().unwrap_or_default();
    let mut parts = plain.split('.').map(|part| part.parse().unwrap_or_default());
    [(); 3].map(|()| parts.next().unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn releases_are_compared_by_their_numbers() {
        assert_eq!(compare("0.10.0", "0.9.7"), Ordering::Greater);
        assert_eq!(compare("0.5", "0.5.0"), Ordering::Equal);
        assert_eq!(compare("1.0.0-rc1", "1.0.0"), Ordering::Equal);
        assert!(is_older("0.5.0") && is_newer("99.0.0"));
        assert!(!is_older(RELEASE) && !is_newer(RELEASE));
    }
}
