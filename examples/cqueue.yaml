# A queue of containers on this machine, with CQueue's REST interface: one node keeps the tasks, two run them in Docker.
#
#   muster up examples/cqueue.yaml
#   muster exec master-1 -- cat /etc/cqueue/headers >headers
#   curl -H @headers -X POST -d'{"image":"ubuntu", "cmd":["echo", "hello"]}' http://localhost:8080/task
#   muster scale cqueue worker=4
#   muster down cqueue
cluster: cqueue
local: { uplink: true } # for the registries of images
groups:
  master:
    recipe: cqueue/master
    image: debian-12
    publish: ["8080:8080"]
  worker:
    recipe: cqueue/worker
    image: debian-12
    count: 1..10 # `up` makes one; `scale` may go up to ten
