#!/bin/bash
# Boots the machine of arm64_image.sh next to the host `a1`, and adds it to a cluster.

ip tuntap add arm mode tap
ip link set arm master street up
trap 'jobs -p | xargs -r kill; wait; tail console.log controller.log >&2' EXIT
LD_LIBRARY_PATH=$TOOLS/usr/lib/x86_64-linux-gnu:$TOOLS/lib/x86_64-linux-gnu "$TOOLS/usr/bin/qemu-system-aarch64" \
    -machine virt -cpu neoverse-n1 -m 2048 -nodefaults -display none -serial file:console.log \
    -kernel kernel -initrd initrd -append 'quiet mitigations=off cryptomgr.notests' \
    -netdev tap,id=net,ifname=arm,script=no,downscript=no -device virtio-net-device,netdev=net &

printf '%s\n' 'Host arm' 'HostName 10.91.0.64' 'StrictHostKeyChecking accept-new' >>"$SSH_CONFIG"
at_arm() { ssh -nF "$SSH_CONFIG" arm "$1"; }
eventually 'KernelPageSize: +16 kB' at_arm 'cat /proc/self/smaps'

cat >cluster.yaml <<END
cluster: lab
ssh: { config: $SSH_CONFIG }
failover: { lease: 30s, prefer: safety }
groups:
  intel: { hosts: [a1] }
END
muster up --yes

cat >>cluster.yaml <<'END'
  arm: { hosts: [arm], worker: true, files: { /srv/index.html: first } }
services:
  site: { command: exec httpd -f -p 8000 -h /srv, nodes: "@arm" }
END
muster up --yes
eventually 'arm-1 .*alive' muster gossip members
eventually first on intel-1 'curl -sm5 site.service:8000'
sed -i s/first/second/ cluster.yaml
muster up --yes
expect second on intel-1 'curl -sm5 site.service:8000'

muster serve >controller.log 2>&1 &
eventually Serving cat controller.log
# A task with a limit is started in its cgroup by code that differs between the architectures.
task() { timeout 300 muster task submit --wait --memory 64M -- "$@"; }
expect '^aarch64$' task uname -m
refused 'out of memory' task dd if=/dev/zero of=/dev/null bs=300M count=1

muster down --yes
at_arm 'test ! -e /var/lib/muster && test ! -e /srv/index.html'
at_arm '! ps | grep -e "[h]ttpd" -e "[m]uster"'
