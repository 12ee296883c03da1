#!/bin/sh
# connect NAME ADDRESS: keeps a connection to the server. While that is away, the node stays healthy, and has a warning.
set -u
export warning=/run/muster/warnings/logs accepted="$RUNTIME_DIRECTORY/accepted"
tls="commonname=$1,cert=node.crt,key=node.key,cafile=ca.crt,verify=1"

mkdir -p "${warning%/*}"
while true; do
    rm -f "$accepted"
    socat "OPENSSL:$2:19532,$tls,connect-timeout=10,keepalive,keepidle=20,keepintvl=10,keepcnt=3" EXEC:./send 2>"$RUNTIME_DIRECTORY/errors"
    if [ ! -e "$accepted" ] && [ ! -e $warning ]; then
        cause=$(sed -n '/ E .*[Cc]onnect/ { s/.*: //p; q; }' "$RUNTIME_DIRECTORY/errors")
        printf '%s\n' "its journal does not reach $1: ${cause:-the server does not accept it}" \
            "check that node and its port 19532; the missing entries are sent later" | tee $warning
    fi
    sleep 2
done
