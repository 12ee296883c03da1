# Slurm on two blank servers: the head gets its system on a disk, and the compute node runs from memory.
# `rehearse.sh` runs this file on virtual machines.
cluster: rack
provider: metal
metal:
  interface: boot0
  subnet: 10.93.0.0/16
  gateway: 10.93.0.254
secrets:
  bmc_password: { env: BMC_PASSWORD }

groups:
  head:
    recipe: slurm/head
    hosts: [{ mac: "52:54:00:93:00:01", bmc: "ipmi://10.94.0.11", disk: SYSTEM-1 }]
  compute:
    recipe: slurm/compute
    metal: { diskless: true, boot_from: head, power_from_head: true }
    hosts: [{ mac: "52:54:00:93:00:02", bmc: "ipmi://10.94.0.12" }]

profiles:
  emulated: # for the rehearsal: an emulator has no self-test, and boots faster like this
    metal: { restart_time: 1m, arguments: no_timer_check mitigations=off norandmaps cryptomgr.notests }
