# A scientific site: Galaxy with its editor, a private registry and monitoring behind one proxy, a shared folder and Docker Swarm.
# To add a node, change `count` of `worker` or `jobs`: exports, logins, certificates, scrape targets and alerts follow.
# docs/guides/site.md shows how to use it. It needs a CA: `muster ca create site`.
cluster: site

vars:
  proxy/ca: site
  # On a network, write your own host names.
  proxy/routes:
    - { host: galaxy.localhost, group: galaxy, port: 8080, login: false }
    - { host: editor.localhost, path: /galaxy, group: editor, port: 8080 }
    - { host: monitor.localhost, path: /prometheus, strip: true, group: storage, port: 9090 }
    # The registry has TLS and a password of its own, and the nodes use it directly.
    - { host: localhost, path: /v2, group: storage, port: 5000, login: false, direct: true, upstream_ca: "/etc/docker/certs.d/storage-1:5000/ca.crt" }
  monitoring/url: https://monitor.localhost:8443/prometheus
  # Write your own webhook, or set `monitoring/mail`.
  monitoring/webhooks: ["http://127.0.0.1:8065/"]
  galaxy/postgresql: true
  galaxy/containers: true
  galaxy/jobs: { memory_mb: 512, retries: 2 }

groups:
  proxy:
    recipe: [registry/client, proxy/server, monitoring/node, monitoring/usage]
    image: debian-12
    publish: ["8443:443"]

  storage:
    recipe: [proxy/backend, nfs/server, registry/server, monitoring/server, monitoring/alerts, monitoring/node]
    image: debian-12

  manager:
    recipe: [swarm/manager, nfs/client, registry/client, monitoring/node, monitoring/usage]
    image: debian-12

  worker:
    recipe: [swarm/worker, nfs/client, registry/client, monitoring/node, monitoring/usage]
    image: debian-12
    count: 2..20

  galaxy:
    recipe: [proxy/backend, galaxy/server, monitoring/node]
    image: debian-12
    # With the editor's packages, both use the same large image.
    cloud_init: { packages: [sshfs] }

  editor:
    recipe: [proxy/backend, galaxy/editor, monitoring/node]
    image: debian-12

  jobs:
    recipe: [registry/client, galaxy/docker, galaxy/worker, monitoring/node, monitoring/usage]
    image: debian-12
    count: 1..20
