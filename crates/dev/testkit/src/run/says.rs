//! Looks for texts in the output of a command.

use crate::Output;

/// One text, or a list of them.
pub trait Texts {
    fn texts(&self) -> Vec<&str>;
}

/// Panics unless each text is in stdout or in stderr.
#[track_caller]
pub fn assert_says(output: &Output, texts: &(impl Texts + ?Sized)) {
    for text in texts.texts() {
        assert!(output.says(text), "`{text}` is missing: {output}");
    }
}

impl Output {
    pub fn says(&self, text: &str) -> bool {
        self.stdout.contains(text) || self.stderr.contains(text)
    }

    /// The output with one space between all words, for messages that are wrapped or in columns.
    pub fn unwrapped(&self) -> Self {
        let unwrap = |text: &str| text.replace('│', "").split_whitespace().collect::<Vec<_>>().join(" ") + "\n";
        Self { stdout: unwrap(&self.stdout), stderr: unwrap(&self.stderr), ..self.clone() }
    }
}

impl Texts for str {
    fn texts(&self) -> Vec<&str> {
        vec![self]
    }
}

impl Texts for String {
    fn texts(&self) -> Vec<&str> {
        vec![self]
    }
}

impl<T: Texts + ?Sized> Texts for &T {
    fn texts(&self) -> Vec<&str> {
        T::texts(self)
    }
}

impl<T: Texts> Texts for [T] {
    fn texts(&self) -> Vec<&str> {
        self.iter().flat_map(T::texts).collect()
    }
}

impl<T: Texts, const N: usize> Texts for [T; N] {
    fn texts(&self) -> Vec<&str> {
        self.as_slice().texts()
    }
}

impl<T: Texts> Texts for Vec<T> {
    fn texts(&self) -> Vec<&str> {
        self.as_slice().texts()
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    fn output() -> Output {
        Output {
            command: "muster up".to_owned(),
            code: 0,
            stdout: "a-1  ready\n".to_owned(),
            stderr: "the disk\n  │ is full\n".to_owned(),
            elapsed: Duration::ZERO,
        }
    }

    #[test]
    #[should_panic = "`muster up` is missing"]
    fn each_text_must_be_in_one_of_the_streams() {
        assert_says(&output(), &["ready", "the disk", "muster up"]);
    }

    #[test]
    fn only_unwrapped_output_ignores_the_layout() {
        for text in ["a-1 ready", "the disk is full"] {
            assert!(!output().says(text));
            assert_says(&output().unwrapped(), text);
        }
    }
}
