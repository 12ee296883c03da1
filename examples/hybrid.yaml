# A head on a host of your own, and workers on EC2 that exist only while tasks are queued.
cluster: hybrid
ec2:
  subnet: subnet-0a1b2c3d # routed to your network
  trust: [10.0.0.0/8] # your network
groups:
  head:
    hosts: [head.example.org]
  burst:
    provider: ec2
    needs: [head]
    count: 0..20
    scale: { by: queue, idle: 10m }
    ec2: { spot: true, instance_type: [t3.medium, t3.small] }
