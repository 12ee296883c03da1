# A hub that lists the other nodes, nodes that do not refer to others, and a file on each.
cluster: days
groups:
  hub:
    cloud_init: |
      write_files:
        - path: /etc/nodes
          content: '{% for node in members("web") %}{{ node.name }} {% endfor %}'
  web:
    count: 1..4
    needs: [hub]
    cloud_init: |
      write_files:
        - path: /etc/app
          content: hello
