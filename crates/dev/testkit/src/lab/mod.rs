//! Joins a sandbox with the equipment that a test needs around it, and runs commands there.
//!
//! Each module adds the methods for one kind of equipment.

#![expect(clippy::unwrap_used, reason = "a test that cannot go on has failed")]
#![expect(clippy::new_without_default, reason = "a lab creates folders and starts processes")]

pub mod certificates;
pub mod copies;
pub mod hosts;
pub mod services;
pub mod sites;

use std::ops::{Deref, DerefMut};

use serde_json::Value;

use crate::{Inside, Output, PATIENCE, Running, Sandbox, wait_for};

/// The fields of the equipment can be used like those of the lab, as in `lab.hosts`.
///
/// The fields are dropped in this order: the sandbox removes its clusters while their machines can still be reached.
pub struct Lab<E> {
    pub sandbox: Sandbox,
    _inside: Option<Inside>,
    equipment: E,
}

impl<E> Lab<E> {
    pub fn with(sandbox: Sandbox, equipment: E) -> Self {
        Self { sandbox, _inside: None, equipment }
    }

    /// Keeps this thread in the network of the equipment until the sandbox is gone.
    pub fn inside(self, network: Inside) -> Self {
        Self { _inside: Some(network), ..self }
    }

    /// Starts the program with the words of a line, which has no quotes.
    pub fn start(&self, line: &str) -> Running {
        self.sandbox.start(&line.split(' ').collect::<Vec<_>>())
    }

    pub fn muster(&self, line: &str) -> Output {
        self.start(line).wait()
    }

    /// The document of a command, which must succeed.
    #[track_caller]
    pub fn json(&self, line: &str) -> Value {
        self.muster(&format!("--json {line}")).success().json()
    }

    /// Repeats a command until it prints the text.
    pub fn until_says(&self, line: &str, text: &str) -> Output {
        wait_for(text, PATIENCE, || Some(self.muster(line)).filter(|output| output.says(text)))
    }

    /// Starts a controller on a free port, and waits for its first event.
    pub fn serve(&self, options: &[&str]) -> Running {
        let mut running = self.sandbox.start(&[&["serve", "--jsonl", "--listen", "127.0.0.1:0"], options].concat());
        assert!(running.wait_line(PATIENCE, |_| true).is_some(), "{}", running.stderr());
        running
    }
}

impl<E> Deref for Lab<E> {
    type Target = E;

    fn deref(&self) -> &E {
        &self.equipment
    }
}

impl<E> DerefMut for Lab<E> {
    fn deref_mut(&mut self) -> &mut E {
        &mut self.equipment
    }
}
