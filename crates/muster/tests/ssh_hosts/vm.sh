# vm.sh QEMU DISK [OPTION...]: boots Debian with cloud-init. Only its sshd can be reached, at port 2222; `ssh -F ssh_config vm` logs in.
set -eu
qemu=$1 disk=$2; shift 2
ssh-keygen -qt ed25519 -N '' -f key
cat >ssh_config <<END
Host vm
  HostName 127.0.0.1
  Port 2222
  User admin
  IdentityFile $PWD/key
  UserKnownHostsFile $PWD/known_hosts
  StrictHostKeyChecking accept-new
  KexAlgorithms curve25519-sha256
  ConnectTimeout 20
  BatchMode yes
END
mkdir seed
echo '{ instance-id: vm, local-hostname: vm }' >seed/meta-data
echo '{ config: disabled }' >seed/network-config
# Afterwards it is an ordinary machine without cloud-init.
cat >seed/user-data <<END
#cloud-config
users: [{ name: admin, sudo: "ALL=(ALL) NOPASSWD: ALL", ssh_authorized_keys: ["$(cat key.pub)"] }]
ssh_genkeytypes: [ed25519]
write_files:
  - { path: /etc/hosts, content: "127.0.0.1 localhost vm\n" }
  - { path: /etc/systemd/network/10-card.network, content: "[Match]\nType=ether\n[Network]\nAddress=10.0.2.15/24\n" }
runcmd:
  - touch /etc/cloud/cloud-init.disabled
  - systemctl unmask systemd-networkd systemd-networkd.socket
  - systemctl enable --now systemd-networkd ssh
END
exec "$qemu" -m 768 -nodefaults -display none -serial file:console.log -device virtio-rng-pci -smbios type=1,sku=emulated \
    -drive "file=$disk,if=virtio,snapshot=on" -drive file=fat:seed,file.label=cidata,if=virtio,format=raw,readonly=on \
    -netdev user,id=net,restrict=on,hostfwd=tcp:127.0.0.1:2222-:22 -device virtio-net-pci,netdev=net,romfile= "$@"
