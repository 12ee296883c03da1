# Three nodes on this machine, each of which knows the others.
#
#   muster up examples/quickstart.yaml
#   muster exec -c quickstart '*' -- cat /etc/hello
#   muster down quickstart
cluster: quickstart
groups:
  web:
    recipe: hello # built in; a folder `recipes/hello` beside this file would win
    count: 3 # the nodes are web-1, web-2 and web-3
