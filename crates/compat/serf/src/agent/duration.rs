//! Parses durations in Go's notation: `1h30m`, `300ms`.

use std::time::Duration;

use muster_doc::scalar::times;
use serde::de::{Deserialize, Deserializer, Error as _};

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum DurationError {
    #[error("time: invalid duration \"{0}\"")]
    Invalid(String),
    #[error("time: unknown unit \"{unit}\" in duration \"{text}\"")]
    Unit { unit: String, text: String },
    #[error("time: missing unit in duration \"{0}\"")]
    NoUnit(String),
}

/// Longer than any practical timeout, and far from an overflow.
const LONGEST: Duration = Duration::from_hours(10 * 365 * 24);

/// The sum of numbers with units; `0` needs no unit. Negative durations are refused.
pub fn parse(text: &str) -> Result<Duration, DurationError> {
    if text == "0" {
        return Ok(Duration::ZERO);
    }
    let invalid = || DurationError::Invalid(text.to_owned());
    let mut rest = text.strip_prefix('+').unwrap_or(text);
    if rest.is_empty() {
        return Err(invalid());
    }
    let mut total = Duration::ZERO;
    while !rest.is_empty() {
        let number_len = rest.find(|character: char| !character.is_ascii_digit() && character != '.');
        let (number, after) = rest.split_at(number_len.unwrap_or(rest.len()));
        if !number.contains(|character: char| character.is_ascii_digit()) {
            return Err(invalid());
        }
        let unit_len = after.find(|character: char| character.is_ascii_digit() || character == '.');
        let (unit, after) = after.split_at(unit_len.unwrap_or(after.len()));
        let unit = match unit {
            "h" => Duration::from_hours(1),
            "m" => Duration::from_mins(1),
            "s" => Duration::from_secs(1),
            "ms" => Duration::from_millis(1),
            "us" | "µs" | "μs" => Duration::from_micros(1),
            "ns" => Duration::from_nanos(1),
            "" => return Err(DurationError::NoUnit(text.to_owned())),
            other => return Err(DurationError::Unit { unit: other.to_owned(), text: text.to_owned() }),
        };
        let sum = times(number, unit).and_then(|part| total.checked_add(part));
        total = sum.filter(|total| *total <= LONGEST).ok_or_else(invalid)?;
        rest = after;
    }
    Ok(total)
}

/// Deserialises a value of a configuration file.
pub(crate) fn deserialize<'de, D: Deserializer<'de>>(input: D) -> Result<Option<Duration>, D::Error> {
    let text = Option::<String>::deserialize(input)?;
    text.map(|text| parse(&text)).transpose().map_err(D::Error::custom)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::test_runner::{Config, RngSeed};

    use super::*;

    #[test]
    fn durations_are_parsed_as_in_go() {
        assert_eq!(parse("1h30m"), Ok(Duration::from_mins(90)));
        assert_eq!(parse("1.5s"), Ok(Duration::from_millis(1500)));
        assert_eq!(parse("0"), Ok(Duration::ZERO));
        for (text, message) in [
            ("", "time: invalid duration \"\""),
            ("5", "time: missing unit in duration \"5\""),
            ("1x", "time: unknown unit \"x\" in duration \"1x\""),
            ("-1s", "time: invalid duration \"-1s\""),
            ("9999999999h", "time: invalid duration \"9999999999h\""),
        ] {
            assert_eq!(parse(text).unwrap_err().to_string(), message);
        }
    }

    proptest! {
        #![proptest_config(Config { rng_seed: RngSeed::Fixed(1), failure_persistence: None, ..Config::default() })]

        #[test]
        fn a_duration_is_the_sum_of_its_parts(hours in 0_u64..80_000, seconds in 0_u64..10_000, us in 0_u64..1_000_000) {
            let whole = hours * 3600 + seconds;
            let expected = Ok(Duration::from_secs(whole) + Duration::from_micros(us));
            prop_assert_eq!(parse(&format!("{hours}h{seconds}s{us}us")), expected.clone());
            prop_assert_eq!(parse(&format!("{whole}.{us:06}s")), expected);
        }

        #[test]
        fn any_text_is_a_duration_or_refused_with_the_message_of_go(
            text in "\\+?([0-9.]{1,12}(h|m|s|ms|us|µs|ns|x)?){0,4}|\\PC{0,8}"
        ) {
            match parse(&text) {
                Ok(duration) => prop_assert!(duration <= LONGEST),
                Err(error) => {
                    let reported = error.to_string();
                    prop_assert!(reported.starts_with("time: ") && reported.ends_with(&format!("\"{text}\"")), "{}", reported);
                }
            }
        }
    }
}
