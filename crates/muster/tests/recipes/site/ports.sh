#!/bin/bash
# Each socket of the site that other machines can reach is in the plan, is filtered, or asks for a login.
muster plan examples/site.yaml --json | jq -r '.open_ports[] | "\(.group) \(.port)"' > named
# sshd, Muster, SFTP, Swarm, the registry and the exporter: keys, certificates, tokens or a password.
with_login=' 22 2050 2051 2377 5000 7374 7376 7377 7378 7946 9100 '
# rpcbind, NFS and VXLAN. Sandbox nodes have no filter; the tests of these recipes scan them with one.
filtered=' 111 2049 4789 '
for node in proxy-1 storage-1 manager-1 worker-1 galaxy-1 editor-1 jobs-2; do
    on $node 'ss -Hlntup' | awk '$5 !~ /^(127\.|\[::1\])/ { sub(/.*:/, "", $5); print $1, $5, $7 }' | sort -u > sockets
    grep -q ' 7374 ' sockets
    while read -r protocol port program; do
        if [[ $with_login$filtered == *" $port "* ]] || grep -qx "${node%-*} $port" named; then continue; fi
        if [[ $program == *rpc.statd* ]] && grep -qx "${node%-*} null" named; then continue; fi
        echo "$node: $protocol $port $program must be closed"
        [ "$protocol" = tcp ]
        expect_closed worker-2 $node "$port"
    done < sockets
done
expect 401 on worker-2 'curl -ski https://storage-1:5000/v2/'
expect 401 on worker-2 'curl -ski https://galaxy-1:7377/api/v1/tasks'
# The exporter ends the connection for lack of a certificate; curl's code depends on when it notices that.
expect '^exit (35|55|56)$' on worker-2 'curl -sk --http1.1 https://storage-1:9100/metrics || echo exit $?'
for url in editor.localhost:8443/galaxy/api/version monitor.localhost:8443/prometheus/metrics localhost:8443/v2/; do
    expect 'HTTP/2 401' curl -si --cacert trust/site.crt https://$url
done
expect 'HTTP/2 403' curl -si --cacert trust/site.crt https://galaxy.localhost:8443/api/users
