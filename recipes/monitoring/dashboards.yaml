apiVersion: 1
providers:
  - { name: muster, folder: Cluster, type: file, options: { path: /etc/grafana/muster } }
