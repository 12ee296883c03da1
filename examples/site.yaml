# A scientific site: a shared folder, a private registry, Docker Swarm, Galaxy and monitoring.
# To add a node, change `count` of `worker` or `jobs`: exports, logins, certificates, scrape targets and alerts follow.
# docs/guides/site.md shows how to use it.
cluster: site

groups:
  storage:
    recipe: [nfs/server, registry/server, monitoring/server, monitoring/node]
    image: debian-12

  manager:
    recipe: [swarm/manager, nfs/client, registry/client, monitoring/node]
    image: debian-12

  worker:
    recipe: [swarm/worker, nfs/client, registry/client, monitoring/node]
    image: debian-12
    count: 2..20

  galaxy:
    recipe: [galaxy/server, monitoring/node]
    image: debian-12

  jobs:
    recipe: [galaxy/worker, monitoring/node]
    image: debian-12
    count: 1..20
