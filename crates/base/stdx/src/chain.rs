//! Formats an error together with its causes.

use std::error::Error;

/// Formats `outer: inner: innermost` in one line. A cause that an error's own message already contains is not repeated.
pub fn chain(error: &dyn Error) -> String {
    let mut text = error.to_string();
    let mut source = error.source();
    while let Some(cause) = source {
        let message = cause.to_string();
        if !text.ends_with(&message) {
            text = format!("{text}: {message}");
        }
        source = cause.source();
    }
    text
}

#[cfg(test)]
mod tests {
    use std::io;

    use super::chain;

    #[derive(Debug, thiserror::Error)]
    enum Fault {
        #[error("outer")]
        Plain(#[source] io::Error),
        #[error("outer: {0}")]
        Repeating(#[source] io::Error),
    }

    #[test]
    fn a_cause_is_reported_once() {
        let inner = || io::Error::other("inner");
        assert_eq!(chain(&Fault::Plain(inner())), "outer: inner");
        assert_eq!(chain(&Fault::Repeating(inner())), "outer: inner");
    }
}
