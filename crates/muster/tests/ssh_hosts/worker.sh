#!/bin/bash
# The worker of the host `a1`, which has no systemd, through restarts of its agent, a drain and `down`.

export PATIENCE=90
at_host() { ssh -nF "$SSH_CONFIG" a1 "$1"; }
workers() { at_host 'pgrep --count --exact task-keeper'; }
agent() { at_host 'pgrep --full "machine-agen[t]"'; }

# start_task NAME: it runs until the file /tmp/NAME is removed.
start_task() {
    muster task submit --cpus 0.1 -- sh -c "touch /tmp/$1; while [ -e /tmp/$1 ]; do sleep 0.2; done; echo $1 >>/tmp/finished"
    eventually "^/tmp/$1" at_host "ls /tmp/$1"
}

restart_agent() {
    at_host "kill -KILL $(agent)"
    eventually '^back$' on lab-1 'echo back'
}

echo "{ cluster: lab, ssh: { config: $SSH_CONFIG }, groups: { lab: { hosts: [a1], worker: true } } }" >cluster.yaml
muster up --yes
trap 'jobs -p | xargs -r kill; wait' EXIT
muster serve >controller.log 2>&1 &
eventually Serving cat controller.log

# The next worker starts when the task has finished.
start_task first
before=$(at_host 'cat /run/muster/worker.pid')
restart_agent
at_host 'rm /tmp/first'
start_task second
expect '^1$' workers
[ "$(at_host 'cat /run/muster/worker.pid')" != "$before" ]

# A drain waits for the task of the earlier agent's worker, also with the tools of BusyBox, which `down` then uses too.
for tool in grep ls readlink sed tail xargs; do at_host "ln -s /usr/bin/busybox /usr/local/bin/$tool"; done
restart_agent
muster node drain lab-1 &
drain=$!
eventually '^/run' at_host 'ls /run/muster/worker.off'
sleep 2
kill -0 $drain
at_host 'rm /tmp/second'
wait $drain
expect '^first second$' at_host 'xargs </tmp/finished'
expect '^0$' workers

muster node resume lab-1
start_task third

# In another PID namespace, a process has the program and the argument by which `down` finds workers.
at_host 'unshare --pid --fork /usr/local/lib/muster/muster serf agent --node container --bind 127.0.0.1:17946 \
    --rpc-addr 127.0.0.1:17373 --tag socket=/run/muster/worker.sock >/tmp/container.log 2>&1 &'
eventually running at_host 'cat /tmp/container.log'
container=$(at_host 'pgrep --full "^[^ ]*muster serf agent --node container"')
muster down --yes
expect '^[RS]' at_host "ps -o stat= -p $container"
at_host "kill -KILL $container"
eventually '^0$' at_host 'pgrep --count --full "worke[r]|task-keepe[r]|/tmp/thir[d]"'
at_host '! ls /run/muster/worker.*'
