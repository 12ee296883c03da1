#!/bin/sh
# Writes the files that make this machine's system an image of a cloud into the current folder. Expects `tools`.
set -eu
mkdir -p usr/sbin usr/bin usr/libexec etc/ssh etc/pam.d
cp "$tools/usr/sbin/sshd" usr/sbin
cp -p "$tools/usr/bin/sudo" usr/bin
cp -a "$tools/usr/libexec/sudo" usr/libexec
(cd "$tools"; cp -a --parents usr/lib/*/libwrap.so.0* etc/pam.d/sudo "$OLDPWD")
printf '#!/bin/sh\nkill -TERM 1\n' >usr/sbin/poweroff; chmod 755 usr/sbin/poweroff
{ grep -v '^sshd:' /etc/passwd; echo 'sshd:x:65533:65534::/run/sshd:/usr/sbin/nologin'; } >etc/passwd
printf 'Defaults !fqdn\n@includedir /etc/sudoers.d\n' >etc/sudoers; chmod 440 etc/sudoers
echo '127.0.0.1 localhost' >etc/hosts; : >etc/resolv.conf; : >etc/environment
ssh-keygen -qt ed25519 -N '' -f etc/ssh/host_key
printf 'HostKey /etc/ssh/host_key\nPasswordAuthentication no\nUsePAM no\nKexAlgorithms curve25519-sha256\n' >etc/ssh/sshd_config
