#!/bin/sh
# slurm-efficiency [JOB…]:  how much of their time, processors and memory these jobs have used; by default yours of the last week.
# slurm-efficiency OPTION…: the same for the jobs that options of sacct select, as in `--allusers --starttime=now-1days`.
set -eu
export LC_ALL=C

case ${1:-} in
-h | --help) sed -n 's/^# \(slurm-efficiency\)/\1/p' "$0"; exit ;;
'') set -- --user="$(id -u)" --starttime=now-7days ;;
-*) ;;
*) set -- --jobs="$(echo "$*" | tr ' ' ,)" ;;
esac

records=$(sacct "$@" --noheader --parsable2 --noconvert \
  --format=JobID,User,State,ElapsedRaw,TimelimitRaw,AllocCPUS,TotalCPU,AllocTRES,TRESUsageInTot,JobName)
[ -n "$records" ] || { echo "the accounting has no such job" >&2; exit 1; }

printf '%s\n' "$records" | awk -F '|' '
  # From [DAYS-][HOURS:]MINUTES:SECONDS.
  function seconds(text,    days, parts, count, i, sum) {
    if (split(text, parts, "-") == 2) { days = parts[1]; text = parts[2] }
    count = split(text, parts, ":")
    for (i = 1; i <= count; i++) sum = sum * 60 + parts[i]
    return days * 86400 + sum
  }
  # From a list such as cpu=1,mem=500M.
  function memory_bytes(list,    value) {
    if (!match("," list, /,mem=[0-9.]+[KMGTP]?/)) return 0
    value = substr(list, RSTART + 4, RLENGTH - 5)
    return value * 1024 ^ index("KMGTP", substr(value, length(value)))
  }
  function size(bytes) { return !bytes ? "-" : bytes < 2 ^ 30 ? sprintf("%.0fM", bytes / 2 ^ 20) : sprintf("%.1fG", bytes / 2 ^ 30) }
  function percent(part, whole) { return has_ended && whole > 0 ? sprintf("%.0f%%", 100 * part / whole) : "-" }
  function print_job() {
    if (job == "") return
    printf row, job, user, state, sprintf("%d:%02d:%02d", elapsed / 3600, elapsed / 60 % 60, elapsed % 60), percent(elapsed, limit),
      cpus, percent(cpu_time, elapsed * cpus), size(memory), size(has_ended * peak), percent(peak, peak ? memory : 0), name
  }
  BEGIN {
    row = "%-10s %-10s %-13s %9s %5s %4s %5s %7s %7s %5s  %s\n"
    printf row, "JOB", "USER", "STATE", "ELAPSED", "TIME%", "CPUS", "CPU%", "MEMORY", "PEAK", "MEM%", "NAME"
  }
  # The rest of a name with a line break.
  NF < 10 || $1 !~ /^[0-9]/ { next }
  $1 ~ /\./ { if (memory_bytes($9) > peak) peak = memory_bytes($9); next }
  {
    print_job()
    job = $1; user = $2; state = $3; elapsed = $4; limit = $5 * 60; cpus = $6
    sub(/ .*/, "", state)
    has_ended = state !~ /PENDING|RUNNING|SUSPENDED/
    cpu_time = seconds($7); memory = memory_bytes($8); peak = 0
    name = $10
    for (i = 11; i <= NF; i++) name = name "|" $i
    gsub(/[\001-\037\177]/, "?", name)
  }
  END { print_job() }'
