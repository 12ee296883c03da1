//! An example of a part of the agent: it adds up the numbers that operators send. The sum belongs to a background task, and is
//! shown in the node's status.

use async_trait::async_trait;
use axum::Json;
use axum::extract::State;
use muster_api::{AgentRoute, StatusReply};
use muster_stdx::OnError;
use muster_transport::TransportError;
use tokio::sync::{mpsc, oneshot};

use super::{Running, World};
use crate::Agent;
use crate::parts::{Parts, StatusPart, When};
use crate::routes::reply::Payload;

const NAME: &str = "example";
/// Shared by the agent and its clients.
const ADD: AgentRoute<u64, u64> = AgentRoute::post("the sum", "/example");

struct Number {
    number: u64,
    sum: oneshot::Sender<u64>,
}

#[derive(Clone)]
struct Example(mpsc::Sender<Number>);

impl Example {
    async fn add(&self, number: u64) -> u64 {
        let (sum, answer) = oneshot::channel();
        self.0.send(Number { number, sum }).await.ok();
        answer.await.unwrap()
    }
}

fn add(parts: &mut Parts) {
    let (sender, mut numbers) = mpsc::channel::<Number>(8);
    parts.node.supervisor.spawn(NAME, OnError::Log, async move {
        let mut total = 0;
        while let Some(Number { number, sum }) = numbers.recv().await {
            total += number;
            sum.send(total).ok();
        }
        Ok::<(), std::convert::Infallible>(())
    });
    let example = Example(sender);
    parts.status(example.clone());
    parts.routes(When::Enrolled, example).post(ADD.path, sum);
}

async fn sum(State(example): State<Example>, Payload(number): Payload<u64, 64>) -> Json<u64> {
    Json(example.add(number).await)
}

#[async_trait]
impl StatusPart for Example {
    async fn fill(&self, status: &mut StatusReply, _drift: bool) {
        status.parts.insert(NAME.to_owned(), self.add(0).await.into());
    }
}

#[tokio::test]
async fn a_part_brings_its_route_its_task_and_its_status() {
    let world = World::new();
    let mut agent = Agent::build(world.config()).unwrap();
    add(&mut agent.parts);
    let running = Running::of(agent);
    let client = world.client(running.address);
    assert!(matches!(client.ask(&ADD, &1).await, Err(TransportError::NotEnrolled { .. })));
    world.enrol(&client).await.unwrap();
    assert_eq!(client.ask(&ADD, &2).await.unwrap(), 2);
    assert_eq!(client.ask(&ADD, &3).await.unwrap(), 5);
    assert_eq!(client.status().await.unwrap().parts[NAME], 5);
    running.stop().await;
}
