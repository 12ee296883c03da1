//! Compares our gossip agent with Serf's own in the same run: resource usage, and how fast information spreads.

mod fleet;
mod idle_usage;
mod table;

use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use xtask::out::say;
use xtask::{setup, workspace};

use super::measure::milliseconds;
use fleet::{Asked, Fleet, Kind, Spread};
use idle_usage::Rest;

#[derive(Debug, clap::Args)]
pub(super) struct Args {
    /// Number of agents in each measurement
    #[arg(long, value_delimiter = ',', default_values_t = [10, 30], value_parser = clap::value_parser!(u8).range(3..=250))]
    agents: Vec<u8>,
    /// How often all agents join at once, each time from scratch
    #[arg(long, default_value_t = 100, value_parser = clap::value_parser!(u32).range(1..))]
    joins: u32,
    /// The same for Serf's agents, some of which take half a minute
    #[arg(long, default_value_t = 20, value_parser = clap::value_parser!(u32).range(1..))]
    peer_joins: u32,
    /// Number of single events, and of queries
    #[arg(long, default_value_t = 100, value_parser = clap::value_parser!(u32).range(1..))]
    events: u32,
    /// Number of bursts of 500 events
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u32).range(1..))]
    bursts: u32,
    /// Number of agents to kill, one after the other
    #[arg(long, default_value_t = 20, value_parser = clap::value_parser!(u32).range(1..))]
    kills: u32,
    /// Seconds for measuring the agents at rest
    #[arg(long, default_value_t = 60, value_parser = clap::value_parser!(u64).range(1..))]
    rest: u64,
}

/// Serf's agents exchange messages about joins for some seconds.
const SETTLE: Duration = Duration::from_secs(15);
const BURST: usize = 500;
/// Queries of Serf's agent always take their full time limit, which is seconds.
const EVENTS_A_QUERY: u32 = 10;

/// The measurements of one kind of agent for one number of agents.
#[derive(Debug, Default)]
struct Figures {
    joins: Vec<Duration>,
    rest: Option<Rest>,
    events: Vec<Duration>,
    queries: Vec<Asked>,
    bursts: Vec<Duration>,
    kills: Vec<Spread>,
}

/// Ours, and Serf's.
type Both = [Figures; 2];

pub(super) fn run(args: &Args, program: &Path) -> Result<String> {
    muster_testkit::require_networks();
    setup::ensure()?;
    let real = workspace::root().join("target/tools/usr/bin/serf");
    ensure!(real.exists(), "Serf is not installed, and this machine has no apt-get to download it");
    let load = fs_err::read_to_string("/proc/loadavg")?;
    let kinds = [Kind::new("muster", vec![program.into(), "serf".into()]), Kind::new("serf", vec![real.into()])];
    // A single thread, since it enters both networks in turn.
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let columns = runtime.block_on(async {
        let mut columns = Vec::new();
        for &agents in &args.agents {
            let size = usize::from(agents);
            columns.push((size, measure(args, &kinds, size).await.with_context(|| format!("with {size} agents"))?));
        }
        Ok::<_, anyhow::Error>(columns)
    })?;
    let load = load.split(' ').next().unwrap_or_default();
    Ok(format!("The machine's load was {load} at the start.\n\n{}", table::write(&columns)?))
}

async fn measure(args: &Args, kinds: &[Kind; 2], size: usize) -> Result<Both> {
    let mut both = Both::default();
    joins(args, kinds, size, &mut both).await?;
    let [ours, theirs] = [joined(&kinds[0], size).await?, joined(&kinds[1], size).await?];
    let time = Duration::from_secs(args.rest);
    say(&format!("{size} agents at rest for {} s", time.as_secs()));
    let (our_rest, their_rest) = tokio::try_join!(ours.rest(SETTLE, time), theirs.rest(SETTLE, time))?;
    (both[0].rest, both[1].rest) = (Some(our_rest), Some(their_rest));

    let mut fleets = [joined(&kinds[0], size).await?, joined(&kinds[1], size).await?];
    tokio::time::sleep(SETTLE).await;
    say(&format!("{size} agents: {} events", args.events));
    // Alternating, so that other load on the machine affects both.
    for number in 0..args.events {
        for (fleet, figures) in fleets.iter_mut().zip(&mut both) {
            figures.events.push(fleet.event().await?);
            if number % EVENTS_A_QUERY == 0 {
                figures.queries.push(fleet.query().await?);
            }
        }
    }
    say(&format!("{size} agents: {} bursts", args.bursts));
    for _ in 0..args.bursts {
        for (fleet, figures) in fleets.iter_mut().zip(&mut both) {
            figures.bursts.push(fleet.burst(BURST).await?);
        }
    }
    kills(args, size, &mut fleets, &mut both).await?;
    Ok(both)
}

async fn joined(kind: &Kind, size: usize) -> Result<Fleet<'_>> {
    let mut fleet = Fleet::start(kind, size).await?;
    fleet.join().await?;
    Ok(fleet)
}

async fn joins(args: &Args, kinds: &[Kind; 2], size: usize, both: &mut Both) -> Result<()> {
    let counts = [args.joins, args.peer_joins];
    for number in 1..=args.joins.max(args.peer_joins) {
        let mut took = Vec::new();
        let joining = kinds.iter().zip(both.iter_mut()).zip(counts).filter(|(_, count)| number <= *count);
        for ((kind, figures), _) in joining {
            let joined = Fleet::start(kind, size).await?.join().await?;
            took.push(format!("{} {}", kind.name, milliseconds(joined)));
            figures.joins.push(joined);
        }
        say(&format!("{size} agents, join {number}: {}", took.join(", ")));
    }
    Ok(())
}

/// Measures both at the same time, since this is mostly waiting.
async fn kills(args: &Args, size: usize, fleets: &mut [Fleet<'_>; 2], both: &mut Both) -> Result<()> {
    let [ours, theirs] = fleets;
    for number in 0..args.kills {
        let (our, their) = tokio::try_join!(ours.kill(number as usize), theirs.kill(number as usize))?;
        let [our_first, their_first] = [our, their].map(|took| milliseconds(took.first));
        say(&format!("{size} agents, kill {}: muster {our_first}, serf {their_first}", number + 1));
        both[0].kills.push(our);
        both[1].kills.push(their);
        ours.revive().await?;
        theirs.revive().await?;
    }
    Ok(())
}
