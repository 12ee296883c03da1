# shellcheck shell=sh
# Functions for the folder that a mount covers. The recipes `nfs`, `gluster` and `slurm` all use them.

# place_processes FOLDER: prints the processes that have their working folder or an open file there.
place_processes() {
  find /proc/[0-9]*/cwd /proc/[0-9]*/fd \( -lname "$1" -o -lname "$1/*" \) 2> /dev/null | cut -d / -f 3 | sort -nu | while read -r process; do
    # A container has other folders under the same names.
    # shellcheck disable=SC3013
    if [ "/proc/$process/root$1" -ef "$1" ]; then echo "$process"; fi
  done | xargs
}

# place_resolved FOLDER: prints it without links, as the table of mounts has it. A file server may not answer.
place_resolved() { timeout -s KILL 2 readlink -m "$1" || echo "$1"; }

# place_obstacle FOLDER: prints what a new mount there would hide, if anything.
place_obstacle() (
  folder=$(place_resolved "$1")
  if awk -v top="$folder/" 'index($5 "/", top) == 1 { print "the mount at", $5; found = 1; exit } END { exit !found }' /proc/self/mountinfo; then exit; fi
  [ -e "$folder" ] || exit 0
  find "$folder" ! -type d -printf 'files such as %p\n' -quit | grep . ||
    place_processes "$folder" | sed -n 's/^./a folder that is in use by the processes &/p'
)

# place_attribute +i|-i FOLDER…: changes the attribute *immutable* of each folder and of those in it, also below a mount. With it, not
# even root can create files there. Keys of SSH stay removable. Only a new mount namespace loses the mounts. File systems without the attribute stay as they are.
place_attribute() {
  # shellcheck disable=SC2016
  unshare --mount sh -c '
    for folder; do
      while grep -qF " $folder " /proc/self/mounts; do umount --lazy --no-mtab --no-canonicalize "$folder" || break; done
      grep -qF " $folder " /proc/self/mounts || find "$folder" -xdev -name .ssh -prune -o -type d -exec chattr "$0" {} +
    done' "$@" 2> /dev/null || true
}
