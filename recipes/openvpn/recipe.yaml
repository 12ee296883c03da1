name: openvpn
description: An OpenVPN server on TCP, through which people with a certificate of a named CA reach the nodes.

systems:
  debian-12:
  debian-13:
  redhat: { refused: it uses Debian's packages and paths }

vars:
  ca: { type: text, default: vpn, help: the CA of `muster ca` whose certificates may connect }
  address: { type: text, default: "", pattern: "[A-Za-z0-9.:-]*", help: the name or address to which clients connect; by default the public ones of the nodes }
  port: { type: number, default: 443, min: 1, max: 65535, help: port of the server }
  protocol: { type: text, default: tcp, choices: [tcp, udp], help: udp is faster where it is not blocked }
  network: { type: text, default: 10.213.0.0/24, pattern: "([0-9]{1,3}\\.){3}0/24", help: the addresses of clients }
  routes:
    type: list
    default: []
    items: { type: text, pattern: "([0-9]{1,3}\\.){3}[0-9]{1,3}/(3[0-2]|[12][0-9]|[1-9])" }
    help: networks that clients may reach besides the nodes

secrets:
  # The lines of one key, which hides the server from those who have no profile.
  tls_crypt_1: { bytes: 64, as: hex, help: part 1 of the key for tls-crypt }
  tls_crypt_2: { bytes: 64, as: hex, help: part 2 of the key for tls-crypt }
  tls_crypt_3: { bytes: 64, as: hex, help: part 3 of the key for tls-crypt }
  tls_crypt_4: { bytes: 64, as: hex, help: part 4 of the key for tls-crypt }

certificates:
  openvpn:
    ca: "{{ vars.ca }}"
    path: /etc/openvpn/muster/pki
    names: [openvpn.muster.internal]
    # OpenVPN reads the revocation list only for new sessions.
    reload: systemctl try-restart muster-openvpn

packages: [openvpn, nftables, openssl]
ports: ["{{ vars.port }}"]
# Its clients have a certificate, and reach the other nodes with the address of this one.
admit: [{ from: "{{ vars.network }}" }]
ensure:
  openvpn-forwarding:
    test: grep -qx 1 /proc/sys/net/ipv4/ip_forward
    command: echo 1 >/proc/sys/net/ipv4/ip_forward
    # Containers or virtual machines on a bridge, or the host's own settings, may have come to rely on it.
    undo: |
      ! ls -d /sys/class/net/*/bridge >/dev/null 2>&1 || exit 0
      ! grep -Eqs '^ *net[./]ipv4[./](ip_forward|conf[./]all[./]forwarding) *= *1' /etc/sysctl.conf /etc/sysctl.d/*.conf || exit 0
      echo 0 >/proc/sys/net/ipv4/ip_forward
files:
  /etc/openvpn/muster/server.conf: { template: server.conf.j2, mode: "0600" }
  /etc/openvpn/muster/client.settings: { template: client.settings.j2, mode: "0600" }
  /etc/openvpn/muster/clients/DEFAULT: { template: routes.j2 }
  /etc/openvpn/muster/rules.nft: { template: rules.nft.j2, validate: 'nft --check --file "$MUSTER_FILE"' }
  /etc/openvpn/muster/check-issuer: { source: check-issuer.sh, mode: "0755" }
  /etc/openvpn/muster/rules: { source: built-in/baseline/rules.sh, mode: "0755" }
  /etc/systemd/system/nftables.service.d/muster-openvpn.conf: { source: built-in/baseline/nftables.conf }
  /etc/systemd/system/muster-openvpn.service: { source: openvpn.service }
units:
  muster-openvpn: { files: [/etc/openvpn/muster/server.conf] }
reload:
  - name: openvpn-rules
    files: [/etc/openvpn/muster/rules.nft]
    command: /etc/openvpn/muster/rules load ip muster_openvpn < /etc/openvpn/muster/rules.nft
check: { source: check.sh }
# Checks also run on a node that still waits for this configuration, and so for the script.
health: { command: test ! -e /etc/openvpn/muster/rules || /etc/openvpn/muster/rules verify ip muster_openvpn }

test:
  cluster:
    vars: { ca: recipe-test }
    groups:
      gate: { recipe: openvpn, image: debian-12, count: 1..2, cloud_init: { runcmd: [echo 0 >/proc/sys/net/ipv4/ip_forward] } }
  verify: { on: "@gate", command: "ss -Hltn sport = :443 | grep . && ip link show ovpn-muster && nft list table ip muster_openvpn" }
  edits:
    - vars: { routes: [192.0.2.0/24], network: 10.214.0.0/24 }
      verify:
        on: "@gate"
        command: systemctl start nftables; systemctl stop nftables; nft list ruleset | grep 192.0.2.0/24 && ip address | grep 10.214.0.1
      undone: { on: "@gate", command: "! nft list ruleset | grep 192.0.2.0/24" }
  removed: { on: "@gate", command: "! nft list table ip muster_openvpn && grep -x 0 /proc/sys/net/ipv4/ip_forward" }
  ignore: [openvpn.service, pcscd.socket] # of the packages
