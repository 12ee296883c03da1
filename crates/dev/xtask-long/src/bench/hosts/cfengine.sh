#!/bin/sh
# Installs CFEngine on the hosts of the benchmark, starts cf-serverd there, and prepares cf-runagent in the current folder.
#
#   cfengine.sh TOOLS      TOOLS has the unpacked packages. Needs CONFIG and N, and the policy as cfengine.cf.
#
# The host `gate` is the hub. No daemon runs outside of the hosts, so all end with them.
set -eu
tools=$1

mkdir -p cfengine/usr/bin cfengine/usr/lib cfengine/work/inputs
for program in agent key promises runagent serverd; do cp "$tools/usr/bin/cf-$program" cfengine/usr/bin; done
folders=$(printf '%s:' "$tools"/usr/lib "$tools"/usr/lib/*-linux-gnu "$tools"/lib/*-linux-gnu)
LD_LIBRARY_PATH=${folders%:} ldd cfengine/usr/bin/* | awk -v tools="$tools/" 'index($3, tools) == 1 { print $3 }' | sort -u |
    xargs cp -t cfengine/usr/lib
install -m 600 cfengine.cf cfengine/work/inputs/promises.cf

ln -s ../usr/bin cfengine/work/bin
export LD_LIBRARY_PATH="$PWD/cfengine/usr/lib" CFENGINE_TEST_OVERRIDE_WORKDIR="$PWD/cfengine/work"
cfengine/usr/bin/cf-key

for host in gate $(seq -f a%g "$N"); do
    tar -c -C cfengine/usr bin lib -C ../work inputs | ssh -F "$CONFIG" "$host" 'set -e
        tar -x --no-overwrite-dir -C /usr
        mkdir -p /var/lib/cfengine3
        mv /usr/inputs /var/lib/cfengine3
        ln -s /usr/bin /var/lib/cfengine3/bin
        cf-key >&2
        cf-promises >&2
        cf-serverd </dev/null >/dev/null 2>&1
        until grep -q ":14BC 0*:0000 0A" /proc/net/tcp*; do sleep 0.02; done
        cat /var/lib/cfengine3/ppkeys/localhost.pub' >cfengine/host.pub
    cfengine/usr/bin/cf-key --trust-key cfengine/host.pub >/dev/null
done
