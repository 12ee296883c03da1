#!/bin/bash
# Edits of `baseline`: what the plan says, and what then reaches the node.
# shellcheck disable=SC2016 # The node expands these.
ssh-keygen -qt ed25519 -N '' -f key
describe() { # RECIPES VARIABLES
    cat > cluster.yaml <<END
cluster: access
vars: { admins: [{ name: eva, ssh_authorized_keys: ["$(cat key.pub)"] }], $2 }
groups:
  n:
    recipe: [$1]
    image: debian-12
    ports: [22, 8080]
    cloud_init: { packages: [chrony, nftables, socat, unattended-upgrades] }
END
}
mkdir -p recipes/app
echo '{ name: app, internal_ports: [7000] }' > recipes/app/recipe.yaml
# A network namespace on the node stands for another machine.
reached() {
    on n-1 'for port in 5432 7000 8080; do ! ip netns exec other socat /dev/null TCP:192.0.2.1:$port 2>/dev/null || echo $port; done' | xargs
}

describe app ''
muster up
on n-1 'ip netns add other; ip link add br-lan up type bridge; ip link add near up master br-lan type veth peer far netns other
    ip address add 192.0.2.1/24 dev br-lan; ip -n other address add 192.0.2.2/24 dev far; ip -n other link set far up
    for port in 5432 7000 8080; do systemd-run -q socat TCP-LISTEN:$port,fork,reuseaddr /dev/null; done
    systemd-run -q socat -u IP-RECV:112 /dev/null; systemctl start nftables ssh
    sed -i "s/^PASS_MAX_DAYS.*/PASS_MAX_DAYS 90/" /etc/login.defs; echo AllowUsers root > /etc/ssh/sshd_config.d/own.conf'
eventually '^5432 7000 8080$' reached

describe 'app, baseline' ''
plan=$(muster plan 2>&1)
for words in 7000/tcp 'IP protocol 112' 'does not admit the administrator eva'; do expect "$words" echo "$plan"; done
muster up --yes
expect '^8080$' reached
expect 'Password expires.*: never' on n-1 'rm /etc/ssh/sshd_config.d/own.conf; systemctl restart nftables; chage -l eva'
expect '^8080$' reached

describe 'app, baseline' 'sshd: { AllowGroups: root }'
refused 'no more log-in with a key: eva' muster up
describe 'app, baseline' 'sshd: { AuthorizedKeysFile: /etc/ssh/keys/%u, AllowUsers: [root, eva@192.0.2.9] }'
refused 'no more log-in with a key: eva' muster up
expect 'limits by address change from none' muster plan
describe 'app, baseline' 'port_sources: [{ port: 22, from: [] }]'
refused 'would still reach port 22' muster validate
describe 'app, baseline' 'port_sources: [{ port: 8008, from: [] }]'
refused 'no group has the port 8008' muster validate
describe 'app, baseline' 'harden_sshd: false, firewall: false'
refused 'everybody gains access to all ports' muster up
expect 'sshd accepts passwords' muster plan
describe 'app, baseline' 'admin_from: [10.0.0.0/8]'
expect 'everybody reaches port 22' muster plan
describe 'app, baseline' 'port_sources: [{ port: 7000, from: [192.0.2.0/24] }, { port: 8080, from: [] }]'
refused '192.0.2.0/24 gains access to port 7000' muster up
expect 'everybody loses access to port 8080' muster up --yes
expect '^7000$' reached

# Docker gives the bridges of its networks such names.
on n-1 'systemctl start muster-baseline-bridges; ip link set br-lan down; ip link set br-lan name br-0123456789ab up'
eventually '^5432 7000 8080$' reached
on n-1 'ip link set br-0123456789ab down; ip link set br-0123456789ab name br-lan up; sed -i.own /^Include/d /etc/ssh/sshd_config'
expect 'sshd ignores' muster status --json
on n-1 'mv /etc/ssh/sshd_config.own /etc/ssh/sshd_config'

describe app ''
refused 'firewall.nft.*access' muster up
muster up --yes
on n-1 'systemctl restart nftables'
expect '^5432 7000 8080$' reached
muster down --yes
