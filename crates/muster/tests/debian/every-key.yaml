# Every key of docs/reference/cloud-config.md except those for power states.
bootcmd: ["echo boot >> /root/log"]
write_files:
  - {path: /etc/motd, content: "hello\n"}
  - {path: /etc/motd, content: "more\n", append: true}
  - {path: /etc/app/conf, content: "x=1\n", owner: "app:adm", permissions: "0640", defer: true}
  - {path: /etc/b64, content: aGVsbG8K, encoding: b64}
mount_default_fields: [null, null, auto, "defaults,nofail", "0", "2"]
mounts: [[tmpfs, /scratch, tmpfs, "size=8M"]]
hostname: renamed
fqdn: renamed.example.com
manage_etc_hosts: true
timezone: Europe/Budapest
groups: [plain, {shared: [root]}]
users:
  - {name: app, uid: 2000, gecos: App, shell: /bin/bash, sudo: "ALL=(ALL) NOPASSWD:ALL", groups: "adm, extra",
     ssh_authorized_keys: [ssh-ed25519 AAAA a@b], expiredate: 2030-12-31, hashed_passwd: "$6$a$b"}
  - {name: svc, system: true, no_create_home: true, homedir: /nonexistent}
user: {name: me}
ssh_authorized_keys: [ssh-ed25519 BBBB x@y]
ssh_pwauth: true
chpasswd: {expire: false, users: [{name: root, password: rootpw, type: text}]}
packages: [curl, sudo]
runcmd: ["sudo -u app sudo -n id -un >> /root/log", [sh, -c, "echo \"$INSTANCE_ID\" >> /root/log"]]
muster: {reload: [{name: app, files: [/etc/app/conf], command: cat /etc/app/conf >> /root/log}]}
final_message: "up after $UPTIME"
