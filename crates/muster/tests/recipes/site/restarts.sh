#!/bin/bash
# A new password restarts RabbitMQ and the object storage. The plan says so if they have work.
cat > cluster.yaml <<'END'
cluster: busy
secrets: { cqueue/broker_password: "file:password", dataavenue/secret_key: "file:password" }
groups:
  master: { recipe: cqueue/master, image: debian-12 }
  worker: { recipe: cqueue/worker, image: debian-12 }
  storage: { recipe: dataavenue/storage, image: debian-12 }
END
echo first-password > password
muster up
echo second-password > password
muster plan > idle
refused '' grep -E 'run again|its transfers' idle

muster exec master-1 --no-stdin -- curl -fsS -H @/etc/cqueue/headers -d '{"type": "local", "cmd": ["sleep", "600"]}' localhost:8080/task
on master-1 'systemd-run bash -c "sleep 600 </dev/tcp/storage-1/80"'
PATIENCE=30 eventually 'ends its transfers' muster plan
PATIENCE=30 eventually 'running tasks are run again' muster plan
on worker-1 'pkill -x sleep'
muster down --yes
