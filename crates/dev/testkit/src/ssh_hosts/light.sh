#!/bin/sh
# Runs hosts with sshd until it is ended: a network of their own, and for each host its own files, processes and name.
#
#   light.sh FOLDER TOOLS HOST...      HOST is NAME,BRIDGE,ADDRESS[,BRIDGE,ADDRESS]
#
# Runs in new network, mount and process namespaces. The owner stands on the bridge `street` at 10.91.0.1; the bridge `yard` is
# reached through hosts on both only. Each host's files lie over those of this machine. FOLDER/ready appears when all answer.
set -eu
folder=$1 tools=$2; shift 2

# In memory: a lower layer of an overlay must not lie below another one, here `/`.
layer=$folder/layer
mkdir "$layer"; mount -t tmpfs -o mode=755 layer "$layer"
mkdir -p "$layer/usr/sbin" "$layer/usr/bin" "$layer/usr/lib/openssh" "$layer/usr/libexec" "$layer/etc/ssh" "$layer/home"
cp "$tools/usr/sbin/sshd" "$layer/usr/sbin"
cp -p "$tools/usr/bin/sudo" "$layer/usr/bin"
cp -a "$tools/usr/libexec/sudo" "$layer/usr/libexec"
for library in "$tools"/usr/lib/*/libwrap.so.0*; do
    place=$layer/usr/lib/$(basename "${library%/*}"); mkdir -p "$place"; cp -a "$library" "$place"
done
mkdir -p "$layer/etc/pam.d"; cp "$tools/etc/pam.d/sudo" "$layer/etc/pam.d"
if [ -e "$tools/bin/tcsh" ]; then cp "$tools/bin/tcsh" "$layer/usr/bin"; fi
if [ -e "$tools/bin/busybox" ]; then cp "$tools/bin/busybox" "$layer/usr/bin"; fi
# The program lies below `/` too, so hosts get it through an overlay of its own.
mkdir -p "$folder/installed" "$folder/empty" "$folder/program"
mount -t overlay overlay -o "lowerdir=$folder/installed:$folder/empty" "$folder/program"
# Ends the first process of the host, which is then started again.
printf '#!/bin/sh\nkill -TERM 1\n' >"$layer/usr/sbin/reboot"; chmod 755 "$layer/usr/sbin/reboot"

cp -p /etc/passwd /etc/shadow /etc/group "$layer/etc"
account() { # NAME NUMBER SHELL PASSWORD
    echo "$1:x:$2:$2::/home/$1:$3" >>"$layer/etc/passwd"
    echo "$1:x:$2:" >>"$layer/etc/group"
    echo "$1:$4:19000:0:99999:7:::" >>"$layer/etc/shadow"
    mkdir "$layer/home/$1"; chown "$2:$2" "$layer/home/$1"
}
grep -q '^sshd:' "$layer/etc/passwd" || echo 'sshd:x:65533:65534::/run/sshd:/usr/sbin/nologin' >>"$layer/etc/passwd"
account admin 4001 /bin/bash '*'
account asked 4002 /bin/sh "$(cat "$folder/password_hash")"
account plain 4003 /bin/sh '*'
account csh 4004 /usr/bin/tcsh '*'
# This machine's settings for root's shell would run at each log-in.
mkdir -p "$layer/root"; : >"$layer/root/.bashrc"; : >"$layer/root/.profile"
mkdir -m 700 "$layer/root/.ssh"; : >"$layer/root/.ssh/authorized_keys"
# Shells that greet whoever comes, also programs.
echo 'echo "Welcome to this machine!"; echo "Be nice." >&2' >"$layer/home/admin/.bashrc"
echo 'echo "Welcome to this machine!"' >"$layer/home/csh/.cshrc"
printf 'admin ALL=(ALL) NOPASSWD: ALL\ncsh ALL=(ALL) NOPASSWD: ALL\nasked ALL=(ALL) ALL\n' >"$layer/etc/sudoers"
chmod 440 "$layer/etc/sudoers"

# What a host in use has. The NSS module is found in the same way as those for LDAP, SSSD and NIS.
for tool in "$tools"/bin/?etfacl "$tools"/usr/bin/?etfacl; do
    if [ ! -L "$tool" ] && [ -e "$tool" ]; then cp "$tool" "$layer/usr/bin"; fi
done
cp "$tools/usr/lib/libnss_extrausers.so.2" "$layer/usr/lib"
mkdir -p "$layer/var/lib/extrausers" "$layer/var/disk" "$layer/data" "$layer/nfs" "$folder/server"
echo 'remote:x:70001:70001::/nfs/remote:/bin/sh' >"$layer/var/lib/extrausers/passwd"
echo 'remote:*:19000:0:99999:7:::' >"$layer/var/lib/extrausers/shadow"
printf 'remote:x:70001:\nfaculty:x:70002:remote\n' >"$layer/var/lib/extrausers/group"
{ printf '%s: files extrausers\n' passwd group shadow; echo 'hosts: files dns'; } >"$layer/etc/nsswitch.conf"
echo 'the only copy' >"$layer/var/disk/measurements"
printf '# Edited by hand.\n/var/disk  /data  none  bind  0 0\n' >"$layer/etc/fstab"
mount -t tmpfs -o mode=755 server "$folder/server"
mkdir -p "$folder/server/homes/remote/.ssh"
echo 'ssh-ed25519 AAAA laptop' >"$folder/server/homes/remote/.ssh/authorized_keys"
chown -R 70001:70001 "$folder/server/homes/remote"
echo 'tuned = by hand' >"$folder/site.conf"; chown 4003:70002 "$folder/site.conf"; chmod 640 "$folder/site.conf"
"$layer/usr/bin/setfacl" -m u:4002:r "$folder/site.conf"
python3 -Sc 'import os, sys; os.setxattr(sys.argv[1], "user.origin", b"site")' "$folder/site.conf"

install -m 600 "$folder/host_key" "$layer/etc/ssh/host_key"
install -m 644 "$folder/key.pub" "$layer/etc/ssh/authorized"
cat >"$layer/etc/ssh/sshd_config" <<SETTINGS
HostKey /etc/ssh/host_key
AuthorizedKeysFile /etc/ssh/authorized .ssh/authorized_keys
PermitRootLogin prohibit-password
PasswordAuthentication no
UsePAM no
UseDNS no
Subsystem sftp internal-sftp
# The default key exchange takes ten times the processor time.
KexAlgorithms curve25519-sha256,curve25519-sha256@libssh.org
Include /etc/ssh/sshd_config.d/*.conf
SETTINGS

ip link set lo up
for bridge in street yard; do ip link add "$bridge" type bridge; ip link set "$bridge" up; done
ip addr add 10.91.0.1/24 dev street

# The host's first process: sshd, and whatever has lost its parent.
cat >"$folder/first" <<'FIRST'
trap 'exit 0' TERM
/usr/sbin/sshd -D -e &
wait $!
FIRST

# One life of the host, from its start to its reboot.
cat >"$folder/boot" <<'BOOT'
set -eu
name=$1 place=$2 layer=$3
hostname "$name"
mount -t overlay overlay -o "lowerdir=$layer:$layer/../program:/,upperdir=$place/upper,workdir=$place/work" "$place/root"
cd "$place/root"
mount -t proc proc proc; mount --rbind /dev dev; mount -t tmpfs tmpfs run; mount -t tmpfs tmpfs tmp; chmod 1777 tmp
cat /proc/sys/kernel/random/uuid >run/boot_id; mount --bind run/boot_id proc/sys/kernel/random/boot_id
mkdir -p run/sshd
mount --bind var/disk data; mount --bind "$place/../../server/homes" nfs
if [ ! -e "$place/booted" ]; then
    rm -rf var/lib/muster*; echo "$name" >etc/hostname; echo "127.0.0.1 localhost $name" >etc/hosts; : >etc/resolv.conf
    cp -a "$place/../../site.conf" etc
    : >"$place/booted"
fi
exec chroot . env -i PATH=/usr/sbin:/usr/bin:/sbin:/bin sh -c "$(cat "$place/../../first")"
BOOT

host() { # NAME [BRIDGE ADDRESS]...
    name=$1 place=$folder/hosts/$1; shift
    mkdir -p "$place/upper" "$place/work" "$place/root"; mkfifo "$place/made" "$place/wired"
    unshare --net sh -c '
        : >"$2/made"; read -r _ <"$2/wired"; ip -batch "$2/network"
        while :; do unshare --uts --pid --mount --fork --kill-child sh "$4" "$1" "$2" "$3" || sleep 0.1; done
    ' - "$name" "$place" "$layer" "$folder/boot" 2>"$place/log" &
    process=$!
    read -r _ <"$place/made" || true
    number=0
    echo "link set lo up" >"$place/network"
    while [ $# -gt 0 ]; do
        echo "link add $name.$number type veth peer name eth$number netns $process" >>"$folder/network"
        echo "link set $name.$number master $1 up" >>"$folder/network"
        printf 'addr add %s/24 dev eth%s\nlink set eth%s up\n' "$2" $number $number >>"$place/network"
        shift 2; number=$((number + 1))
    done
    processes="$processes $process" places="$places $place"
}

processes= places=
for words; do
    # shellcheck disable=SC2046
    host $(echo "$words" | tr , ' ')
done
ip -batch "$folder/network"
for place in $places; do echo go >"$place/wired"; done
# Until something listens on port 22 of every host.
for process in $processes; do
    until grep -q ':0016 00000000:0000 0A' "/proc/$process/net/tcp"; do sleep 0.02; done
done
: >"$folder/ready"
wait
