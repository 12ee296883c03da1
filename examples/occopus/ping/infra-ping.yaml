# Two kinds of node, of which one gets the other's address: muster up --provider local infra-ping.yaml
infra_name: ping
user_id: somebody@example.org

nodes:
  - &R
    name: ping-receiver
    type: ping_receiver_node
  - &S
    name: ping-sender
    type: ping_sender_node
    scaling:
      min: 1
      max: 3

dependencies:
  - connection: [ *S, *R ]
