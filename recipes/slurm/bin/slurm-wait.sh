#!/bin/sh
# slurm-wait PORT: ends when the daemon that is being started listens; fails when it has ended. Its unit limits the time.
# slurm-wait PORT database: also fails if slurmdbd has no connection to MariaDB for a minute. It listens only after a conversion.
tries=0
idle=0
until ss -Hltn "sport = :$1" | grep -q .; do
  [ -d "/proc/${MAINPID:-none}" ] || exit 1
  tries=$((tries + 1))
  if [ $tries -lt 200 ]; then sleep 0.02; continue; fi

  sleep 1
  [ "${2:-}" = database ] || continue
  idle=$((idle + 1))
  if mariadb -Nse "SELECT id FROM information_schema.processlist WHERE user = 'slurm'" | grep -q .; then idle=0; fi
  [ $idle -lt 60 ] || { echo "error: slurmdbd cannot connect to MariaDB" >&2; exit 1; }
done
