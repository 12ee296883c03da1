//! A year in a lab: it begins with version 0.4, upgrades, and meets all kinds of changes and faults while its users work.

mod events;
mod lab;
mod users;

use std::time::Instant;

use rand::SeedableRng as _;
use rand::rngs::StdRng;
use rand::seq::SliceRandom as _;

use self::events::EVENTS;
use self::lab::Institute;

fn live_through(order: impl IntoIterator<Item = events::Event>) {
    let mut lab = Institute::of_released_program();
    lab.upgrade();
    lab.add_controller_and_backups();
    for (name, event) in order {
        let begun = Instant::now();
        event(&mut lab);
        lab.assert_works();
        muster_testkit::figure(&format!("{}-s", name.replace(' ', "-")), begun.elapsed().as_secs());
    }
}

#[test]
#[ignore = "soak year"]
fn in_the_fixed_order() {
    live_through(EVENTS);
}

#[test]
#[ignore = "soak year"]
fn in_a_random_order() {
    let seed =
        std::env::var("MUSTER_SEED").map_or_else(|_| u64::from(rand::random::<u16>()), |seed| seed.parse().unwrap());
    muster_testkit::figure("seed", seed);
    let mut order = EVENTS;
    order.shuffle(&mut StdRng::seed_from_u64(seed));
    live_through(order);
}
