//! Describes the soaks and their recorded results. `xtask-long` runs them.

mod list;
pub mod marked;
pub mod page;
pub mod record;
mod sources;
pub mod stale;

pub use list::SOAKS;

#[derive(Debug)]
pub struct Soak {
    pub name: &'static str,
    /// The method, for docs/development/soaks.md.
    what: &'static str,
    /// Files and folders whose change makes a result stale, besides those that all soaks depend on.
    sources: &'static [&'static [&'static str]],
    pub work: Work,
}

#[derive(Debug)]
pub enum Work {
    Tests(Tests),
    Fuzz,
    Upgrade,
}

/// Which other soaks may run at the same time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Concurrency {
    Any,
    /// It runs virtual machines, so no other soak that does.
    WithoutOtherVms,
    /// None: it builds the program in another way, or uses all processors on purpose.
    Alone,
}

impl Soak {
    pub fn concurrency(&self) -> Concurrency {
        match &self.work {
            Work::Tests(tests) => tests.concurrency,
            Work::Fuzz | Work::Upgrade => Concurrency::Any,
        }
    }
}

/// A selection of tests, each of which is one part of its soak.
#[derive(Debug)]
pub struct Tests {
    /// Arguments of `cargo test`. They name the whole workspace if possible: a single crate gets other features.
    pub build: &'static str,
    /// Arguments of the test programs that select tests.
    pub filters: &'static [&'static str],
    /// Selects the tests that are marked for this soak. They run as in CI: with the debug build, and with their quick counts.
    pub marked_for: Option<&'static str>,
    /// The number of tests that run at once; by default one for each processor.
    pub at_once: Option<usize>,
    /// Packages of Debian that only these tests need.
    pub packages: &'static [&'static str],
    /// The commit whose program the tests get in `MUSTER_TEST_RELEASED`.
    pub released: Option<&'static str>,
    /// Further commits, whose programs are built beside that one.
    pub further_releases: &'static [&'static str],
    /// Whether they get a build for arm64 in `MUSTER_TEST_ARM64`.
    pub needs_arm64: bool,
    concurrency: Concurrency,
}

impl Tests {
    pub const fn new(build: &'static str, filters: &'static [&'static str]) -> Self {
        Self {
            build,
            filters,
            marked_for: None,
            at_once: None,
            packages: &[],
            released: None,
            further_releases: &[],
            needs_arm64: false,
            concurrency: Concurrency::Any,
        }
    }

    /// The release build lacks optional features, and tests of a single library do not start the program.
    pub fn uses_release_build(&self) -> bool {
        self.marked_for.is_none() && self.build.contains("--workspace") && !self.build.contains("--features")
    }

    const fn marked_for(soak: &'static str) -> Self {
        Self { marked_for: Some(soak), ..Self::new("--workspace", &[]) }
    }

    const fn at_once(self, count: usize) -> Self {
        Self { at_once: Some(count), ..self }
    }

    pub const fn with_packages(self, packages: &'static [&'static str]) -> Self {
        Self { packages, ..self }
    }

    const fn with_vms(self) -> Self {
        Self { concurrency: Concurrency::WithoutOtherVms, ..self }
    }

    const fn alone(self) -> Self {
        Self { concurrency: Concurrency::Alone, ..self }
    }

    const fn with_arm64(self) -> Self {
        Self { needs_arm64: true, ..self }
    }

    const fn with_released(self, commit: &'static str) -> Self {
        Self { released: Some(commit), ..self }
    }

    const fn with_further_releases(self, commits: &'static [&'static str]) -> Self {
        Self { further_releases: commits, ..self }
    }
}

pub fn find(name: &str) -> Option<&'static Soak> {
    SOAKS.iter().find(|soak| soak.name == name)
}
