# A store and two workers that need it: limits, files, commands and health checks.
cluster: limits
vars:
  workdir: /srv/work

groups:
  store:
    size: { memory: 128M, cpus: 0.5 } # never more than this
    files:
      /etc/motd: "{{ node.name }} keeps the work of {{ groups.worker.nodes | length }} workers\n"
    cloud_init:
      runcmd:
        - mkdir -p {{ vars.workdir }}
        - echo ready > {{ vars.workdir }}/state
    health:
      command: test -s {{ vars.workdir }}/state

  worker:
    count: 2..4 # two are made; `scale` may go up to four
    needs: [store] # made once the store is ready
    size: { memory: 64M, cpus: 0.25 }
    files:
      # A file beside this one, rendered for each node.
      /etc/worker.conf: { template: files/worker.conf, mode: "0640" }
    cloud_init: |
      #cloud-config
      runcmd:
        - cp /etc/worker.conf /tmp/seen-at-boot
    health:
      command: test -s /tmp/seen-at-boot
      timeout: 30s
    on_failure: { retry: 2 }
