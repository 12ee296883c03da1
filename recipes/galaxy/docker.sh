#!/bin/sh
# Docker for the jobs of Galaxy: `run` adds the limits of the job, and a label by which `clean` finds its container.
set -eu
export DOCKER_CONFIG=/etc/galaxy/docker
case ${1-} in
  run)
    shift
    # Docker only warns about a limit of memory that the kernel cannot enforce, but refuses one of processors.
    if [ "$(docker info --format '{{.CPUCfsQuota}}')" = false ]; then
      echo "WARNING: the kernel of this node cannot limit the processors of a container." >&2
      previous=
      for argument; do
        shift
        [ "$argument" = --cpus ] || [ "$previous" = --cpus ] || set -- "$@" "$argument"
        previous=$argument
      done
    fi
    exec docker run --label muster.galaxy --init --log-driver none --hostname "$(hostname)" --user "$(id -u):$(id -g)" \
      --cap-drop ALL --security-opt no-new-privileges --env MUSTER_TASK_ID --env MUSTER_ATTEMPT \
      --memory "${GALAXY_MEMORY_MB}m" --memory-swap "${GALAXY_MEMORY_MB}m" "$@"
    ;;
  clean)
    left=$(docker ps --all --quiet --filter label=muster.galaxy)
    echo "$left" | xargs --no-run-if-empty docker rm --force
    ;;
  copy-logins)
    install -d -m 750 -g galaxy $DOCKER_CONFIG
    rm -f $DOCKER_CONFIG/config.json
    [ ! -e /root/.docker/config.json ] || install -m 640 -g galaxy /root/.docker/config.json $DOCKER_CONFIG
    ;;
  *) exec docker "$@" ;;
esac
