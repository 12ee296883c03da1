# shellcheck shell=sh
# Functions that read Slurm's files and the output of its commands. They change nothing.

# Exists while a restore keeps Slurm from accepting and starting jobs.
# shellcheck disable=SC2034
limits_before_restore=/var/lib/slurm/limit-before-restore

# Whether a restore is about to give a new head its jobs. A controller would accept others until then, and lose them.
awaits_jobs() {
  [ ! -e "${state:-}/job_state" ] && ls /var/lib/muster-backup/to-load/*/jobs > /dev/null 2>&1
}

# Reads `scontrol show node`, and prints the state with its flags, who keeps jobs off the node, and the reason.
# That is `nobody`, `muster`, `health` for slurm-health, `slurm`, or `hand` for an administrator.
node_state() {
  awk '
    /^ *State=/ { state = substr($1, 7) }
    /^ *Reason=/ { reason = $0; sub(/^ *Reason=/, "", reason); sub(/ \[[^[]*\]$/, "", reason) }
    END {
      if (state == "") exit 1
      # Reasons outlast their states.
      if (state !~ /DRAIN|FAIL|^DOWN/) { print state, "nobody"; exit }
      if (reason ~ /^(leaves the cluster|restarts when idle)$/) by = "muster"
      else if (reason ~ /^health check: /) by = "health"
      else if (reason ~ /^(it does not run|its start has failed|its machine was lost|its update has failed)/) by = "slurm"
      else if (reason ~ /^(Prolog|Epilog) (error|not responding)|^Kill task failed|^Low (RealMemory|CPUs|socket|TmpDisk)|^gres\//) by = "slurm"
      else if (reason ~ /^(Not responding|Node unexpectedly|ResumeTimeout|Duplicate jobid|batch job complete failure|SlurmdSpoolDir)/) by = "slurm"
      else by = "hand"
      print state, by, reason
    }'
}

# read_node NAME: sets `node_flags`, `held_by` and `reason`. Fails if the controller does not tell.
read_node() {
  line=$(timeout 20 scontrol show node "$1" | node_state) || return
  # shellcheck disable=SC2034
  read -r node_flags held_by reason << END
$line
END
}

# is_usable FLAGS HELD_BY: whether nothing is wrong with a node, even if somebody keeps jobs off it.
is_usable() {
  case $2:$1 in
  muster:*) ;;
  health:* | slurm:* | *INVALID_REG* | *NOT_RESPONDING* | *POWERED_DOWN* | *POWERING* | *:UNKNOWN* | *:FUTURE*) return 1 ;;
  esac
}

# setting KEY: reads slurm.conf or `scontrol show config`, and prints the last value.
setting() { sed -n "s/^ *$1 *= *\([^ #]*\).*/\1/Ip" | tail -n 1; }

# with_includes FILE [ROOT]: prints a slurm.conf with the files that it includes. Those below ROOT are preferred.
with_includes() {
  awk -v root="${2:-}" '
    function expand(file, depth,    line, words, path, status) {
      while ((status = (getline line < file)) > 0) {
        split(line, words)
        if (tolower(words[1]) != "include" || depth > 8) { print line; continue }
        path = words[2] ~ /^\// ? words[2] : "/etc/slurm/" words[2]
        if (!expand(root path, depth + 1) && !expand(path, depth + 1) && path != "/etc/slurm/node.conf") print line
      }
      close(file)
      return status == 0
    }
    BEGIN { expand(ARGV[1], 0) }' "$1"
}

# with_reachable_head FILE: prints a slurm.conf by which the head reaches its own daemons, even if it has lost the address in FILE.
with_reachable_head() (
  head=$(sed -n 's/^SlurmctldHost=.*(\(.*\))$/\1/p' "$1" | head -n 1)
  if own=$(ip -oneline address show to "$head" 2> /dev/null) && [ -z "$own" ]; then
    sed -E "/^(SlurmctldHost|AccountingStorageHost)=/ s/([=(])$head(\)?)\$/\1127.0.0.1\2/" "$1"
  else
    cat "$1"
  fi
)

# Reads slurm.conf or `scontrol --oneliner show partitions`.
partition_names() { sed -n 's/^ *PartitionName="\{0,1\}\([^[:space:]"]*\).*/\1/Ip'; }

# partitions_made_by_hand FILE: reads `scontrol --oneliner show partitions`. For each one that the cluster file has not
# put into FILE, it prints the name, the nodes, and the options as slurm.conf takes them.
partitions_made_by_hand() {
  declared=" $(with_includes "$1" | sed '/# by hand$/d' | partition_names | xargs) "
  awk -v declared="$declared" '/^PartitionName=/ && !index(declared, " " substr($1, 15) " ") {
    nodes = "_"; options = ""
    for (i = 2; i <= NF; i++) {
      key = $i; sub(/=.*/, "", key)
      value = substr($i, length(key) + 2)
      if (value ~ /^(\(null\)|N\/A|NONE|UNLIMITED|ALL|NO|)$/ || key ~ /^(Total.*|TRES|NodeSets)$/) continue
      if (key == "Nodes") nodes = value
      else if (key == "JobDefaults") { gsub(/,/, " ", value); options = options " " value }
      else if (value != "GLOBAL") options = options " " $i
    }
    print substr($1, 15), nodes options
  }' | while read -r name nodes options; do
    echo "$name $(scontrol show hostnames "$nodes" | paste -sd ,) $options"
  done
}

# partitions_closed_by_hand FILE: reads the same, and prints the name and state of those that are not up, unless
# their `options` in FILE set a state.
partitions_closed_by_hand() {
  sed -n 's/^PartitionName=\([^ ]*\) .* State=\(DOWN\|DRAIN\|INACTIVE\) .*/\1 \2/p' | while read -r name state; do
    grep -qi "^PartitionName=$name .* State=.* State=" "$1" || echo "$name $state"
  done
}

# Reads the same, and prints a line with the name for each option that only a restart would undo.
partition_options() {
  awk '/^PartitionName=/ { for (i = 2; i <= NF; i++) if ($i !~ /^(State|Total.*|TRES|NodeSets)=/) print substr($1, 15), $i }'
}

# Needs no controller: each step has a process that is named after it.
jobs_on_this_node() {
  for process in $(pidof slurmstepd); do tr '\0' '\n' < "/proc/$process/cmdline" || true; done 2> /dev/null |
    sed -n 's/^slurmstepd: \[\([0-9]*\).*/\1/p' | sort -nu
}

# release_number VERSION: counts releases as Slurm's protocol does. Since 2024 there are two in each year.
release_number() {
  case $1 in
  21.08*) echo 37 ;;
  22.05*) echo 38 ;;
  23.02*) echo 39 ;;
  23.11*) echo 40 ;;
  2[4-9].05* | 3?.05*) echo $((41 + (${1%%.*} - 24) * 2)) ;;
  2[4-9].11* | 3?.11*) echo $((42 + (${1%%.*} - 24) * 2)) ;;
  *) echo 0 ;;
  esac
}

# understands VERSION OTHER: whether a controller works with the nodes, jobs and database of the other version.
understands() {
  own=$(release_number "$1")
  distance=$((own - $(release_number "$2")))
  [ $distance -ge 0 ] && [ $distance -le $((own >= 42 ? 3 : 2)) ]
}

# release_of_state FOLDER: the release that has saved the jobs there. Its number follows the text PROTOCOL_VERSION.
release_of_state() {
  number=$(timeout -s KILL 5 od -An -tu1 -j21 -N1 "$1/job_state" 2> /dev/null | tr -d ' ')
  case $number in
  37) echo 21.08 ;;
  38) echo 22.05 ;;
  39) echo 23.02 ;;
  40) echo 23.11 ;;
  [4-9]?) printf '%d.%02d\n' $((24 + (number - 41) / 2)) $((number % 2 ? 5 : 11)) ;;
  *) return 1 ;;
  esac
}

# has_own_files USER: whether the local home has more than copies of /etc/skel, apart from its keys.
has_own_files() {
  (cd "/home/$1" && find . -mindepth 1 ! -type d ! -path ./.ssh/authorized_keys -printf '%P\n' || echo unknown) | {
    while IFS= read -r file; do cmp -s "/etc/skel/$file" "/home/$1/$file" || exit 0; done
    exit 1
  }
}

# is_administrator USER: root, a user with `admin: true` in the settings, or one who may use sudo, as Muster itself does.
is_administrator() {
  case " root ${admins:-} " in *" $1 "*) return 0 ;; esac
  [ "$(id -u -- "$1")" = 0 ] || sudo -nlU "$1" /bin/sh > /dev/null 2>&1
}
