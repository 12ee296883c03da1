//! Reads the console of a machine, and follows it by comparing its last lines, which is all that providers offer.

use std::time::{Duration, Instant};

use muster_app::error::Failure;
use muster_cluster::context::Context;
use muster_cluster::open::Opened;
use muster_provider::Tags;
use muster_types::MachineId;

/// How many lines are compared.
const WINDOW_LINES: usize = 2000;
/// Providers that answer slowly, such as clouds, are asked less often.
const PAUSE_MIN: Duration = Duration::from_millis(250);
const PAUSE_MAX: Duration = Duration::from_secs(10);
const PAUSE_PER_CALL: u32 = 20;

#[derive(Clone, Copy)]
pub struct Extent {
    pub lines: usize,
    /// Continue across reboots, until the machine is removed.
    pub follow: bool,
}

pub async fn read(
    opened: &Opened,
    machine: &MachineId,
    extent: Extent,
    on_line: impl Fn(&str),
    context: &Context,
) -> Result<(), Failure> {
    let (provider, redactor) = (opened.providers.of(machine), opened.redactor());
    let pass_on = |lines: &[String]| {
        for mut line in lines.iter().cloned() {
            redactor.clean(&mut line);
            on_line(&line);
        }
    };
    let window = if extent.follow { extent.lines.max(WINDOW_LINES) } else { extent.lines };
    let mut follower = Follower { before: provider.console(machine, window).await?, is_last_held: false };
    pass_on(&follower.before[follower.before.len().saturating_sub(extent.lines)..]);
    if !extent.follow {
        return Ok(());
    }
    loop {
        let asked = Instant::now();
        match provider.console(machine, window).await {
            Ok(lines) => pass_on(follower.advance(lines)),
            Err(error) if error.is_temporary() => tracing::debug!(%error, "cannot read the console"),
            Err(error) if provider.list(&Tags::new()).await?.iter().any(|found| found.id == *machine) => {
                return Err(error.into());
            }
            Err(_) => break,
        }
        tokio::time::sleep((asked.elapsed() * PAUSE_PER_CALL).clamp(PAUSE_MIN, PAUSE_MAX)).await;
    }
    context.reporter.notice("The machine was removed.");
    Ok(())
}

struct Follower {
    before: Vec<String>,
    /// The last line may be incomplete, so it is printed only once it has stayed the same or another follows.
    is_last_held: bool,
}

impl Follower {
    /// Takes the current last lines, and returns those to pass on.
    fn advance(&mut self, now: Vec<String>) -> &[String] {
        let continues = |old: &[String]| {
            let last = old.len() - 1;
            now.starts_with(&old[..last]) && now.get(last).is_some_and(|line| line.starts_with(&old[last]))
        };
        let mut ends = (0..self.before.len()).map(|dropped| &self.before[dropped..]);
        let first_new = ends
            .find(|old| continues(old))
            .map_or(0, |old| old.len() - usize::from(self.is_last_held || !now.starts_with(old)));
        self.is_last_held = now != self.before && first_new < now.len();
        self.before = now;
        &self.before[first_new..self.before.len() - usize::from(self.is_last_held)]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_line_is_printed_once_when_it_is_complete() {
        let mut follower = Follower { before: Vec::new(), is_last_held: false };
        let mut next = |text: &str| follower.advance(text.split_whitespace().map(str::to_owned).collect()).join(" ");
        assert_eq!(next(""), "");
        assert_eq!(next("one tw"), "one");
        assert_eq!(next("one two two login"), "two two");
        assert_eq!(next("one two two login"), "login");
        assert_eq!(next("one two two login"), "");
        assert_eq!(next("two login three four"), "three", "older lines have left the window");
        assert_eq!(next("two login three four"), "four");
        assert_eq!(next("new log"), "new", "the provider has started another log");
    }
}
