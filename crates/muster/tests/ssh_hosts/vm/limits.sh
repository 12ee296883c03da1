# Checks for limits.rs, which run as root on the nodes.
PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin
cd /
LARGE='head -c 250M /dev/zero | tail > /dev/null'
OPEN_GPU=': > /dev/nvidia0'

# log_in USER SCRIPT: in a session of logind. Lingering keeps the user's slice, as an open terminal would.
log_in() {
    loginctl enable-linger "$1"
    systemd-run --quiet --wait --pipe --collect su - "$1" -c "$2"
}

slice() { cat "/sys/fs/cgroup/user.slice/user-$(id -u "$1").slice/$2"; }
soon_has_quota() { [ "$(repquota --user --verbose / | awk -v user="$1" '$1 == user { print $5 }')" = "$2" ]; }

limits_are_enforced() {
    log_in student 'head -c 30M /dev/zero > large' 2>&1 | grep 'quota exceeded'
    ! log_in student "$LARGE" || exit 1
    slice student memory.events | grep -E '^oom_kill [1-9]'
    slice student cpu.max | grep -x '50000 100000'
    log_in tutor "$LARGE && head -c 50M /dev/zero > large"

    # The other user's job runs, has its GPU, and gets no more than her quota through NFS.
    log_in ada "srun --gres=gpu:1 --mem=400M sh -c '$LARGE && $OPEN_GPU && head -c 30M /dev/zero > large'"
    log_in ada 'srun --mem=100M dd if=/dev/zero of=larger bs=1M count=20 conv=fsync' 2>&1 | grep 'quota exceeded'
    log_in ada "rm larger; sbatch --no-requeue --mem=50M -J long --wrap 'until test -e go; do sleep 2; done'"
}

gpus_are_hidden() {
    log_in student "$OPEN_GPU" 2>&1 | grep 'not permitted'
    log_in student 'script -qec true /dev/null'
    log_in tutor "$OPEN_GPU"
}

soon_limits_have_changed() {
    soon_has_quota student 10240
    soon_has_quota ada 0
    slice student memory.max | grep -x 419430400
    ! slice student cpu.max | grep ^50000 || exit 1
    log_in student "$LARGE"
}

soon_limits_have_ended() {
    ! findmnt -no OPTIONS / | grep quota || exit 1
    test ! -e /aquota.user
    slice student memory.max | grep -x max
    log_in student 'head -c 30M /dev/zero > large'
}

soon_gpus_are_visible() { log_in student "$OPEN_GPU"; }

job_has_survived() {
    squeue -h -n long -o %T | grep -x RUNNING
    log_in ada 'touch go'
    while squeue -h -n long | grep -q .; do sleep 2; done
    squeue -h -t all -n long -o %T | grep -x COMPLETED
}
