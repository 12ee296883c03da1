#!/bin/sh
# Runs on a control node. Prints a kubeconfig with the name $1 for the server $2, with a new certificate that lasts a week.
set -eu
pki=/etc/kubernetes/pki
key=$(openssl genpkey -quiet -algorithm EC -pkeyopt ec_paramgen_curve:P-256)
certificate=$(echo "$key" | openssl req -config /dev/null -x509 -key /dev/stdin -CA $pki/ca.crt -CAkey $pki/ca.key -days 7 \
  -subj /O=kubeadm:cluster-admins/CN=muster -addext basicConstraints=critical,CA:FALSE -addext extendedKeyUsage=clientAuth)
cat <<END
apiVersion: v1
kind: Config
current-context: $1
contexts: [{ name: $1, context: { cluster: $1, user: $1 } }]
clusters:
  - name: $1
    cluster:
      server: $2
      tls-server-name: kubernetes
      certificate-authority-data: $(base64 -w 0 $pki/ca.crt)
users:
  - name: $1
    user:
      client-certificate-data: $(echo "$certificate" | base64 -w 0)
      client-key-data: $(echo "$key" | base64 -w 0)
END
