# shellcheck shell=sh
# Functions that mount a shared folder, and serve one by SFTP. The recipes `nfs` and `slurm` both use them.

# share_mount_nfs SERVER:PATH TARGET OPTIONS
share_mount_nfs() { timeout 60 mount -t nfs -o "retry=0,$3" "$1" "$2"; }

# share_mount_sftp SERVER:PATH PORT KEY KNOWN_HOSTS RAW TARGET [-f]: with -f, it runs as long as the folder is mounted.
# sshfs creates all files in RAW as root; bindfs gives them to their users, and checks permissions.
share_mount_sftp() {
  umount --lazy --quiet --no-canonicalize "$5" 2> /dev/null
  mkdir -p "$5"
  sshfs -p "$2" "root@$1" "$5" -o reconnect,dir_cache=no,attr_timeout=0,entry_timeout=0 \
    -o "IdentityFile=$3,UserKnownHostsFile=$4,HostKeyAlias=$(cut -d ' ' -f 1 "$4")" \
    -o BatchMode=yes,ConnectTimeout=5,ServerAliveInterval=5 && bindfs ${7:+"$7"} -o nosuid,nodev "$5" "$6"
}

# share_kill_sftp_mounts UNIT: kills the unit's sshfs and bindfs. After SIGTERM, one that waits for its server would end later, and
# then unmount whatever has taken the place of its mount.
share_kill_sftp_mounts() {
  for process in $(pidof bindfs sshfs); do
    if grep -qs "/$1\$" "/proc/$process/cgroup"; then kill -KILL "$process"; fi
  done
}

# share_serve_sftp PORT FOLDER HOST_KEY AUTHORIZED_KEYS [OPTION…]: starts an sshd that serves only this folder.
share_serve_sftp() (
  port=$1 folder=$2 key=$3 authorized=$4
  shift 4
  mkdir -p /run/sshd
  exec /usr/sbin/sshd "$@" -f /dev/null -p "$port" -h "$key" -o "AuthorizedKeysFile=$authorized" -o "ChrootDirectory=$folder" \
    -o AuthenticationMethods=publickey -o AllowUsers=root -o DisableForwarding=yes \
    -o 'Subsystem sftp internal-sftp' -o 'ForceCommand internal-sftp -u 0'
)
