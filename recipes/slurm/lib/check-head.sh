# shellcheck shell=sh
# The check of a change on the head: whether Slurm accepts the new files, and which jobs they would end.
# shellcheck source=/dev/null
. "${0%/*}/read.sh"
old=$MUSTER_OLD/files/etc/slurm
new=$MUSTER_NEW/files/etc/slurm
work=$(mktemp -d "$MUSTER_NEW/trial.XXXXXX")
[ -e "$new/slurm.conf" ] && command -v slurmctld > /dev/null || exit 0
with_includes "$new/slurm.conf" "$MUSTER_NEW/files" > "$work/new"
with_includes "$old/slurm.conf" > "$work/old"

changes() { ! cmp -s "$MUSTER_OLD/vars/$1" "$MUSTER_NEW/vars/$1"; }
changes_setting() { [ "$(setting "$1" < "$work/old")" != "$(setting "$1" < "$work/new")" ]; }
# Without munge, a daemon cannot be asked. That must not stop the edit, whose run starts munge again.
answers() { systemctl is-active --quiet "$1" && systemctl is-active --quiet munge; }

reject() {
  said=$(sed -n 's/^.*\(error\|fatal\): //p' "$work/log" | grep -viE 'MailProg|state |more than once|pmix|accounting|SlurmDBD' | tail -n 3)
  echo "refuse: Slurm rejects the new configuration: $(echo "$said" | sed "s|$work/||g; s/ line [0-9]*//" | paste -sd ';')"
  exit 0
}

# starts old|new: tries a controller without network, jobs or accounting. That also finds what parsing does not, such as
# a missing plugin.
starts() {
  side=$old
  [ "$1" = old ] || side=$new
  for file in /etc/slurm/*.conf /etc/slurm/*.lua "$side"/*.conf "$side"/*.lua; do [ ! -f "$file" ] || cp "$file" "$work/"; done
  rm -rf "$work/cgroup.conf" "$work/state"
  : > "$work/log"
  mkdir "$work/state"
  {
    sed -E '/^ *(Slurmctld(Host|PidFile|LogFile|Debug|Primary)|SlurmSchedLog|SlurmUser|StateSave|Accounting|AuthAlt|JobComp|Mpi|Priority(Type|WeightTRES))/Id
      /^ *[a-z]*(Prolog|Epilog)(Slurmctld)? *=/Id
      s/ (TRESBillingWeights|(Allow|Deny)?QOS)=[^ ]*//Ig' "$work/$1"
    printf '%s\n' SlurmctldHost=localhost "SlurmctldPidFile=$work/pid" "StateSaveLocation=$work/state"
  } > "$work/slurm.conf"

  # The resolver fails without an address besides 127.0.0.1.
  start='ip link set lo up && ip address add 127.0.0.2/8 dev lo && exec slurmctld -D'
  SLURM_CONF=$work/slurm.conf unshare --net --pid --fork --kill-child sh -c "$start" > "$work/log" 2>&1 &
  trial=$!
  for _ in $(seq 200); do
    if grep -qE 'fatal|Running as primary' "$work/log" || ! kill -0 $trial 2> /dev/null; then break; fi
    sleep 0.1
  done
  kill -KILL $trial 2> /dev/null || true
  wait $trial 2> /dev/null || true
  # What needs the accounting cannot be tried.
  ! grep fatal "$work/log" | grep -qviE 'qos|tres |slurmdbd|assoc'
}

check_files() {
  missing=$(sed -n 's/^ *include  *\([^%]*\)$/\1/Ip' "$work/new" | xargs)
  [ -z "$missing" ] || { echo "refuse: Slurm rejects the new configuration: it includes $missing, which is missing"; exit 0; }
  SLURM_CONF=$work/new scontrol show hostnames none > "$work/log" 2>&1 || reject
  changes extra_conf || changes partitions || changes gpus || return 0
  if [ "$MUSTER_REASON" = change ] && unshare --net --pid --fork true 2> /dev/null && ! starts new; then
    refusal=$(reject)
    # If the working configuration fails too, the trial says nothing.
    if starts old; then echo "$refusal"; exit 0; fi
  fi

  answers slurmdbd && [ "$MUSTER_REASON" = change ] || return 0
  sed -n 's/^ *PartitionName=.* QOS="\{0,1\}\([^ "]*\).*/\1/Ip' "$work/new" | while read -r qos; do
    known=$(sacctmgr -nP show qos "$qos" format=name)
    [ -n "$known" ] || echo "refuse: a partition names the QOS $qos; create it first with \`sacctmgr add qos\`"
  done
}

# name_jobs TEXT PATTERN OPTION…: prints TEXT with the jobs that squeue selects, if their resources match PATTERN.
name_jobs() {
  text=$1 pattern=$2
  shift 2
  if [ "$is_running" = no ]; then
    # An edit that keeps slurmctld from starting has to be reverted, and has started no job.
    [ "$MUSTER_REASON" = revert ] || echo "interrupts_work:${text#*:}, which slurmctld cannot list, since it or munge does not run"
    return 0
  fi
  jobs=$(squeue -h -a -O ArrayJobID:20,tres-alloc:500 "$@")
  jobs=$(echo "$jobs" | awk -v pattern="$pattern" 'NF && $2 ~ pattern { print $1 }' | sort -nu | xargs)
  [ -z "$jobs" ] || echo "$text $jobs"
}

check_partitions() {
  shown=
  if [ "$is_running" = yes ]; then shown=$(scontrol --all --oneliner show partitions); fi
  declared=$(sed '/# by hand$/d' "$work/old" | partition_names)
  for partition in $({ echo "$shown" | partition_names; echo "$declared"; } | sort -u); do
    if partition_names < "$work/new" | grep -qxF "$partition"; then continue; fi
    echo "$declared" | grep -qxF "$partition" || echo "interrupts_work: removes the partition $partition, which was made by hand"
    if [ "$is_running" = no ] || echo "$shown" | partition_names | grep -qxF "$partition"; then
      name_jobs "interrupts_work: removes the partition $partition, which ends its jobs" '' -p "$partition"
    fi
  done

  [ -e /run/slurm-start.closed ] || echo "$shown" | partitions_closed_by_hand "$work/old" | while read -r partition state; do
    if grep -i "^PartitionName=$partition " "$work/new" | grep -qvi " State=$state"; then
      echo "interrupts_work: opens the partition $partition, which is $state"
    fi
  done
  if [ -e /var/lib/slurm/partitions ]; then
    echo "$shown" | partition_options | grep -vxFf /var/lib/slurm/partitions | while read -r partition option; do
      echo "$declared" | grep -qxF "$partition" || continue
      if grep -i "^PartitionName=$partition " "$work/new" | grep -qiF " $option"; then continue; fi
      case $option in Allow* | Deny* | AllocNodes* | RootOnly* | ReqResv*) verdict=opens_access ;; *) verdict=warning ;; esac
      echo "$verdict: $option of the partition $partition was set by hand, and ends; to keep it, add it to \`partitions\`"
    done
  fi
}

# Prints each node that keeps its address, with `cores` or `gpus` if Slurm gets another number or kind of them.
changed_nodes() {
  awk '/^NodeName=/ {
    split("", value)
    value["ThreadsPerCore"] = 1
    for (i = 1; i <= NF; i++) { split($i, pair, "="); value[pair[1]] = pair[2] }
    name = value["NodeName"]; key = name " " value["NodeAddr"]; count = value["CPUs"] / value["ThreadsPerCore"]
    if (FILENAME == ARGV[1]) { cores[key] = count; gres[key] = value["Gres"]; next }
    if (!(key in cores)) next
    if (cores[key] != count) print name, "cores"
    if (gres[key] != "" && gres[key] != value["Gres"]) print name, "gpus"
  }' "$work/old" "$work/new"
}

# Prints the nodes that leave Slurm, and that nothing drains: they lose their role, or their whole group leaves the file.
undrained_nodes() {
  [ -e "$new/nodes" ] || return 0
  # Without that list, the names in slurm.conf tell the groups.
  { cat "$old/nodes" 2> /dev/null || sed -n 's/^NodeName=\(\([^ ]*\)-[0-9]*\) .*/node \1 \1 \2/p' "$old/slurm.conf"; } | awk '
    NR == FNR { has[$1 " " $2] = 1; next }
    $1 == "node" && !has["node " $2] && (has["moved " $3] || !has["drains " $4]) { print $2 }' "$new/nodes" -
}

check_nodes() {
  for node in $(undrained_nodes); do
    name_jobs "interrupts_work: $node leaves Slurm without \`muster node drain\`, which ends the jobs" '' -t R,S -w "$node"
  done
  changed_nodes | while read -r node what; do
    case $what in
    cores) name_jobs "refuse: $node gets another number of cores; drain it first, since Slurm would end its jobs" '' -t R,S -w "$node" ;;
    gpus) name_jobs "interrupts_work: the GPUs of $node change, which may end the jobs" gres/ -t R,S -w "$node" ;;
    esac
  done
}

check_settings() {
  for key in ClusterName SelectType AuthType CredType SwitchType SlurmUser SlurmdSpoolDir SlurmdPort SlurmctldPort; do
    if changes_setting $key; then name_jobs "interrupts_work: $key changes, which may end the jobs" ''; fi
  done
  if changes_setting StateSaveLocation && ! grep -qsxF "state=$(setting StateSaveLocation < "$work/new")" "$new/settings"; then
    name_jobs "interrupts_work: only \`state_folder\` moves the queue, so StateSaveLocation ends the jobs" ''
  fi
  if grep -qsx production=yes "$old/settings" && grep -qsx production=no "$new/settings"; then
    name_jobs "interrupts_work: the end of \`production\` may end the jobs" ''
  elif grep -qsx production=no "$old/settings" && grep -qsx production=yes "$new/settings"; then
    name_jobs "interrupts_work: \`production\` reserves and limits memory, so these waiting jobs may never start, or be ended:" '' -t PD
  elif ! changes production && changes_setting ProctrackType; then
    name_jobs "interrupts_work: ProctrackType changes, which may end the jobs" '' -t R,S
  fi
}

# Prints how each folder is mounted.
mounts_of() {
  [ ! -e "$1" ] || awk '/^(protocol|is_server)=/ { own = own $0 } /^\// && $2 != "host" { print $1, $2, $4, ($2 == "-" ? own : "") }' "$1"
}

check_folders() {
  state=$(setting StateSaveLocation < "$work/old")
  mounts_of "$old/shares" | grep -vxF "$(mounts_of "$new/shares")" | while read -r path _; do
    case $state/ in "$path"/*) echo "refuse: the jobs are in $state; remove only \`state_folder\` first, and change $path in a later run" ;; esac
    name_jobs "interrupts_work: unmounts $path under the jobs" ''
    echo "warning: the content of $path stays on its present server"
  done
  if ! mounts_of "$old/shares" | grep -q '^/home ' && mounts_of "$new/shares" | grep -q '^/home '; then
    name_jobs "interrupts_work: the homes on the compute nodes are replaced by shared ones under the jobs" '' -t R,S
  fi
}

# The installed slurm.conf may be one that Slurm cannot read, or one whose included files are not there yet.
[ "$MUSTER_REASON" = revert ] && working=$work/new || working=$work/old
if [ -s "$working" ]; then
  export SLURM_CONF="$work/working"
  with_reachable_head "$working" > "$SLURM_CONF"
fi
is_running=no
if answers slurmctld; then is_running=yes; fi
restarts=$(grep -E '^/etc/slurm/(slurm|cgroup|gres)\.conf$' "$MUSTER_CHANGED") || true

if [ -n "$restarts" ] && [ "$MUSTER_REASON" != revert ]; then check_files; fi
[ -e "$old/slurm.conf" ] || exit 0
if [ -n "$restarts" ]; then
  check_partitions
  check_nodes
  check_settings
fi
# A folder that a failed edit has added is not in use yet.
[ "$MUSTER_REASON" = revert ] || check_folders
