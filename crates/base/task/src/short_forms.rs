//! Reads the short forms in which command lines and cluster files give ranges, limits and numbers of CPUs.

use std::str::FromStr;

use crate::{Items, Limit, Resources};

#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum ShortFormError {
    #[error("use 1-100, or 0-100:10 for every tenth")]
    Range,
    #[error("use database=5 for five at a time, or mail=10/s for ten per second")]
    Limit,
}

/// `1-100`, `0-100:10`, and `001-100` for numbers with leading zeros.
impl FromStr for Items {
    type Err = ShortFormError;

    fn from_str(text: &str) -> Result<Self, ShortFormError> {
        let (range, step) = text.split_once(':').unwrap_or((text, "1"));
        let parsed = range.split_once('-').and_then(|(first, last)| {
            let width = if first.len() > 1 && first.starts_with('0') { first.len().try_into().ok()? } else { 0 };
            Some(Self::Range { first: first.parse().ok()?, last: last.parse().ok()?, step: step.parse().ok()?, width })
        });
        parsed.filter(|items| items.count() > 0).ok_or(ShortFormError::Range)
    }
}

/// `database=5`, `mail=10/s`.
impl FromStr for Limit {
    type Err = ShortFormError;

    fn from_str(text: &str) -> Result<Self, ShortFormError> {
        let (name, limit) = text.split_once('=').ok_or(ShortFormError::Limit)?;
        let (number, unit) = limit.split_once('/').map_or((limit, None), |(number, unit)| (number, Some(unit)));
        let number: u32 = number.parse().ok().filter(|number| *number > 0).ok_or(ShortFormError::Limit)?;
        let per_ms = match unit {
            None | Some("s") => 1000,
            Some("m") => 60_000,
            Some("h") => 3_600_000,
            Some(_) => return Err(ShortFormError::Limit),
        };
        let (running_max, starts_max) = if unit.is_none() { (Some(number), None) } else { (None, Some(number)) };
        Ok(Self { name: name.to_owned(), running_max, starts_max, per_ms })
    }
}

impl Resources {
    /// A number of CPUs in thousandths; `None` if it is out of range.
    #[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "the range is checked")]
    pub fn milli(cpus: f64) -> Option<u64> {
        (0.0..=1e6).contains(&cpus).then(|| (cpus * 1000.0).round() as u64)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ranges_and_limits_are_parsed() {
        assert_eq!("0-100:10".parse::<Items>().unwrap().count(), 11);
        let padded: Items = "008-100".parse().unwrap();
        assert_eq!((padded.value(1).unwrap().as_str(), padded.number(1), padded.index_of(9)), ("009", 9, Some(1)));
        assert!(["5", "5-1"].iter().all(|text| text.parse::<Items>().is_err()));
        let limit: Limit = "mail=10/m".parse().unwrap();
        assert_eq!((limit.starts_max, limit.running_max, limit.per_ms), (Some(10), None, 60_000));
        assert_eq!("database=5".parse::<Limit>().unwrap().running_max, Some(5));
        assert!(["x", "x=0", "x=1/d"].iter().all(|text| text.parse::<Limit>().is_err()));
    }
}
