# Slurm with the baseline, and with users of an LDAP server that requires TLS and a password.
cluster: directory
secrets: { ldap_password: { env: LDAP_PASSWORD } }
vars:
  production: true
  shared: [{ path: /home }]
  restrict_logins: true
  admins: [{ name: eva, ssh_authorized_keys: [] }]
  time: false
  security_updates: false
  ldap:
    uri: ldap://directory-1
    base: dc=example,dc=org
    bind_dn: cn=admin,dc=example,dc=org
    ca: "CERTIFICATE"
  accounts: [{ name: physics, group: physics, max_jobs: 1 }]
groups:
  directory:
    image: debian-12
    files:
      /srv/c.pem: { source: certificate.pem }
      /srv/k.pem: { source: key.pem }
      /srv/slapd.conf: |
        include /etc/ldap/schema/core.schema
        include /etc/ldap/schema/cosine.schema
        include /etc/ldap/schema/nis.schema
        attributetype ( 1.3.6.1.4.1.24552.500.1.1.1.13 NAME 'sshPublicKey' EQUALITY octetStringMatch SYNTAX 1.3.6.1.4.1.1466.115.121.1.40 )
        TLSCertificateFile /srv/c.pem
        TLSCertificateKeyFile /srv/k.pem
        security tls=1
        moduleload back_mdb
        database mdb
        suffix dc=example,dc=org
        directory /srv
        rootdn cn=admin,dc=example,dc=org
        rootpw password-of-the-test
        access to * by users read by * auth
    cloud_init:
      packages: [slapd]
      runcmd:
        - systemctl stop slapd; ssh-keygen -qN "" -t ed25519 -f /srv/id
        - |
          slapadd -f /srv/slapd.conf <<END
          dn: dc=example,dc=org
          objectClass: domain
          dc: example

          dn: uid=ada,dc=example,dc=org
          objectClass: account
          objectClass: posixAccount
          objectClass: extensibleObject
          uid: ada
          cn: ada
          uidNumber: 5001
          gidNumber: 5000
          homeDirectory: /home/ada
          loginShell: /bin/bash
          sshPublicKey: $(cat /srv/id.pub)

          dn: cn=physics,dc=example,dc=org
          objectClass: posixGroup
          cn: physics
          gidNumber: 5000
          memberUid: ada
          END
        - systemd-run --unit=dir /usr/sbin/slapd -d 0 -f /srv/slapd.conf
  head: { recipe: [slurm/head, baseline], image: debian-12, needs: [directory] }
  compute: { recipe: [slurm/compute, baseline], image: debian-12 }
