//! Debian's nginx, sshd and `openvpn` on sandbox nodes, with certificates of a named CA.

use muster_testkit::{PATIENCE, figure, require_nodes, wait_for};

use crate::Lab;

const WEB: &str = r#"cluster: site
groups:
  web:
    image: debian-12
    files:
      /etc/nginx/conf.d/site.conf: |
        server {
          listen 443 ssl;
          ssl_certificate /etc/ssl/www/cert.pem;
          ssl_certificate_key /etc/ssl/www/key.pem;
          return 200 "hello\n";
        }
    cloud_init: { packages: [nginx-light], runcmd: [systemctl restart nginx] }
    health: { ports: [443] }
    certificates:
      www: { ca: lab, path: /etc/ssl/www, reload: systemctl reload nginx, lifetime: 60s }
  client:
    certificates:
      lab: { ca: lab, type: trust, path: /etc/trust }
"#;

/// Ends at the first failure, or after the second renewal.
const REQUESTS: &str = r#"set -e; requests=0
until [ "$(sort -u /tmp/seen | wc -l)" -ge 3 ]; do
  curl -fsS --cacert /etc/trust/ca.pem --crlfile /etc/trust/crl.pem -o /dev/null -w '%{certs}' https://web-1/ > /tmp/answer
  grep -m1 'Serial Number' /tmp/answer >> /tmp/seen
  requests=$((requests + 1))
done
echo $requests"#;

#[test]
#[ignore = "soak ca"]
fn a_web_server_is_renewed_without_a_failed_request() {
    require_nodes();
    let lab = Lab::with_images();
    lab.sandbox.write("cluster.yaml", WEB);
    lab.run("muster ca create lab; muster up; muster exec client-1 -- touch /tmp/seen");
    let controller = lab.serve(&[]);
    let requests = lab.sandbox.start(&["exec", "client-1", "--", "sh", "-c", REQUESTS]);
    figure(
        "requests-during-two-renewals",
        requests.wait_within(std::time::Duration::from_mins(5)).success().stdout.trim(),
    );
    controller.kill();
}

const LOGIN: &str = r#"cluster: login
groups:
  host:
    image: debian-12
    count: 2
    files: { /etc/ssh/sshd_config.d/50-lab.conf: "Include /etc/ssh/lab/*.conf\n" }
    cloud_init: { runcmd: [systemctl restart ssh] }
    health: { ports: [22] }
    certificates:
      login: { ca: lab, type: ssh, path: /etc/ssh/lab, reload: systemctl try-reload-or-restart ssh }
"#;

#[test]
#[ignore = "soak ca"]
fn sshd_accepts_certificates_until_they_are_revoked() {
    require_nodes();
    let lab = Lab::with_images();
    lab.sandbox.write("cluster.yaml", LOGIN);
    lab.run(
        r#"muster ca create lab; muster up
        on() { muster exec host-$1 -- sh -c "$2"; }
        for name in alice plain; do on 1 "ssh-keygen -q -t ed25519 -N '' -f /root/$name; cat /root/$name.pub" > $name.pub; done
        on 1 "echo $(muster ca sign lab alice.pub --user alice --account root) > /root/alice-cert.pub"
        on 2 "mkdir -p /root/.ssh; echo $(cat plain.pub) > /root/.ssh/authorized_keys"
        ssh='ssh -o BatchMode=yes -o StrictHostKeyChecking=yes -o UserKnownHostsFile=/etc/ssh/lab/known_hosts'
        for target in host-2 "$(on 1 'getent hosts host-2' | cut -d' ' -f1)"; do says host-2 on 1 "$ssh -i /root/alice $target hostname"; done
        fails 255 denied on 1 "$ssh -i /root/alice nobody@host-2 true"
        # Clients that know only a key of the host, and not the CA.
        for type in ecdsa ed25519; do
          on 1 "echo host-2 $(on 2 "cat /etc/ssh/ssh_host_${type}_key.pub") > /root/known"
          says host-2 on 1 'ssh -o BatchMode=yes -o UserKnownHostsFile=/root/known -i /root/alice host-2 hostname'
        done
        says host-2 on 1 "$ssh -i /root/plain host-2 hostname"
        muster ca revoke lab alice
        sed -i '/ca: lab/d' cluster.yaml"#,
    );
    let log_in = |options: &str| {
        let line = format!("ssh -o BatchMode=yes -o UserKnownHostsFile=/root/known {options} host-2 hostname");
        lab.sandbox.muster(&["exec", "host-1", "--", "sh", "-c", &line])
    };
    let refused =
        wait_for("sshd", PATIENCE, || Some(log_in("-i /root/alice")).filter(|it| !it.stderr.contains("Connection")));
    assert!(refused.stderr.contains("Permission denied"), "{refused}");
    // Settings that named a missing revocation list would refuse this key, too.
    lab.run("muster up --yes; muster exec host-2 -- test ! -e /etc/ssh/lab");
    wait_for("a log-in with a plain key", PATIENCE, || (log_in("-i /root/plain").stdout == "host-2\n").then_some(()));
}

#[test]
#[ignore = "soak ca"]
fn plain_keys_work_after_the_removal_without_a_reload_and_with_edited_settings() {
    require_nodes();
    let lab = Lab::with_images();
    lab.sandbox.write("cluster.yaml", &LOGIN.replace(", reload: systemctl try-reload-or-restart ssh", ""));
    lab.run(
        r#"muster ca create lab; muster up
        muster exec @host -- sh -ec 'mkdir -p /root/.ssh; cd /root/.ssh; ssh-keygen -q -t ed25519 -N "" -f plain; cp plain.pub authorized_keys'
        muster exec host-2 -- sed -i '$a LogLevel VERBOSE' /etc/ssh/lab/sshd.conf
        sed -i '/ca: lab/d' cluster.yaml
        muster up --yes
        muster exec host-1 -- test ! -e /etc/ssh/lab"#,
    );
    for node in ["host-1", "host-2"] {
        let line = "ssh -o BatchMode=yes -o StrictHostKeyChecking=no -i /root/.ssh/plain localhost true";
        wait_for(node, PATIENCE, || {
            (lab.sandbox.muster(&["exec", node, "--", "sh", "-c", line]).code == 0).then_some(())
        });
    }
}

const OFFICE: &str = "cluster: office
groups:
  gate: { recipe: openvpn, image: debian-12, vars: { routes: [10.9.0.0/20] } }
  app: {}
  laptop: { image: debian-12, cloud_init: { packages: [openvpn, nftables] } }
";

#[test]
#[ignore = "soak ca"]
fn openvpn_carries_traffic_until_the_certificate_is_revoked() {
    require_nodes();
    let lab = Lab::with_images();
    lab.sandbox.write("cluster.yaml", OFFICE);
    lab.run(
        r#"new() { openssl req -x509 -nodes -newkey rsa:2048 -days 900 -keyout $1.key -out $1.pem -subj /CN=$1 "${@:2}"; }
        new other; new vpn -CA other.pem -CAkey other.key; cat other.pem >> vpn.pem
        muster ca import other --cert other.pem --key other.key --yes; muster ca crl other > other.crl
        muster ca import vpn --cert vpn.pem --key vpn.key --crl other.crl --yes
        muster up
        laptop() { muster exec laptop-1 -- sh -c "$1"; }
        await() { laptop "timeout 120 sh -c 'until journalctl -u client | grep -q \"$1\"; do sleep 0.2; done' || { journalctl -u client; false; }"; }
        connect() {
          muster exec laptop-1 -- sh -c 'cat > /root/office.ovpn' < $1/office.ovpn
          laptop 'systemd-run -u client openvpn --config /root/office.ovpn'
        }
        fails 64 'trusts the CA' muster ca issue other --user alice --ovpn office --out alice
        muster ca issue vpn --user alice --ovpn office --out alice

        # The root has issued this certificate.
        muster ca issue other --user bob --out bob
        printf '%s\n' "$(sed '/<cert>/q' alice/office.ovpn)" "$(cat bob/cert.pem)" '</cert>' '<key>' "$(cat bob/key.pem)" '</key>' > bob/office.ovpn
        connect bob
        muster exec gate-1 -- timeout 60 sh -c 'until journalctl -u muster-openvpn | grep -q "VERIFY SCRIPT ERROR"; do sleep 0.2; done'
        laptop 'systemctl stop client'

        connect alice
        await 'Initialization Sequence Completed'
        app=$(laptop 'getent hosts app-1' | cut -d' ' -f1)
        says tun0 laptop "ip route get $app"
        says 10.9.0.0/20 laptop 'ip route'
        laptop "ping -c1 -W10 -I tun0 $app"

        muster ca revoke vpn alice
        muster exec gate-1 -- timeout 120 sh -c 'until journalctl -u muster-openvpn | grep -q "certificate revoked"; do sleep 0.2; done'
        if laptop "ping -c1 -W2 -I tun0 $app"; then exit 1; fi

        # A profile must not lead to the address in the cluster's own VPN.
        echo 'vpn: { hub: gate }' >> cluster.yaml; muster up --yes
        muster ca issue vpn --user carol --ovpn office --out carol
        says "$(grep '^remote ' alice/office.ovpn)" cat carol/office.ovpn
        muster down --yes
        muster recipe test openvpn --only create,scale,replace,restart
        if muster ca ls | grep recipe-test; then exit 1; fi"#,
    );
}
