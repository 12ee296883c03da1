# What people had at that version: a recipe, templates in every place, commands that ran, limits, a worker.
cluster: old
vars: { version: 1.30, names: [a, b] }
groups:
  store:
    size: { memory: 128M, cpus: 0.5 }
    files:
      /etc/app.conf: { content: "version={{ vars.version }}\n", mode: "0640" }
      /etc/list: "{% for name in vars.names %}{{ name }}\n{% endfor %}"
    cloud_init:
      write_files:
        - { path: /srv/line, content: "{{ node.name }}\n" }
        - path: /srv/script
          permissions: "0755"
          content: |
            #!/bin/sh
            MODE={% if vars.version %}lab{% endif %}
            echo "$MODE"
      runcmd:
        - mkdir -p /srv/work
        - "echo {{ vars.version }} {{ vars.names | join(',') }} > /srv/ran"
        - [sh, -c, "echo {{ node.address }} >> /srv/ran"]
        - |
          {% if vars.version %}
          echo more >> /srv/ran
          {% endif %}
    health: { command: test -d /srv/work }
  web: { recipe: hello, count: 2, needs: [store], vars: { greeting: "good morning" } }
  job: { worker: true, tags: { place: lab } }
