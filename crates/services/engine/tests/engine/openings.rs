//! Tests the question about access that the machines of a new group give.

use muster_engine::compile::PortAccess;
use muster_plan::Risk;

use crate::support::{TestDesiredState, TestGroup, World};

#[tokio::test]
async fn the_plan_asks_before_the_first_machine_of_a_group_only() {
    let world = World::new();
    let port_access = PortAccess { openings: ["everybody reaches port 22".to_owned()].into(), ..PortAccess::default() };
    let file = TestDesiredState::new(vec![TestGroup { port_access, ..TestGroup::new("login", 2) }]);
    let questions = async |file: &TestDesiredState| -> Vec<String> {
        let plan = world.plan(file).await;
        plan.changes().iter().filter(|change| change.risk == Risk::OPENS_ACCESS).map(ToString::to_string).collect()
    };

    assert_eq!(questions(&file).await, ["add firewall @login/ports: everybody reaches port 22 (opens access)"]);
    world.up(&file).await;
    assert_eq!(questions(&file.with(|groups| groups[0].count = 3)).await, [""; 0]);
}
