//! The provider `docker` with real engines and the real program in their containers: the provider contract with Docker and with
//! Podman, clusters from `up` to `down`, and what is particular to containers.

#![expect(clippy::unwrap_used, reason = "a test that cannot go on has failed")]

mod clusters;
#[path = "../contract_agent/mod.rs"]
mod contract_agent;
mod guide;
mod kills;
mod machines;
mod registry;
mod remote;
mod support;

mod docker {
    use muster_provider::contract::Fixture;

    use crate::support::{Kind, fixture_of};

    async fn fixture() -> Fixture {
        fixture_of(Kind::Docker).await
    }

    muster_provider::contract_suite!(fixture);
}

mod podman {
    use muster_provider::contract::Fixture;

    use crate::support::{Kind, fixture_of};

    async fn fixture() -> Fixture {
        fixture_of(Kind::Podman).await
    }

    muster_provider::contract_suite!(fixture);
}
