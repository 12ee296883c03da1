# A Slurm cluster on this machine: a head, two compute nodes that may become ten, two people who submit jobs.
#
#   muster up examples/slurm.yaml --yes
#   muster exec -c slurm head-1 -- srun -N 2 hostname
#   muster scale slurm compute=4
#   muster down slurm
cluster: slurm
vars:
  users: # the same account on every node, and in Slurm's accounting
    - { name: student, uid: 2001 }
    - { name: tutor, uid: 2002, account: physics }

groups:
  head:
    recipe: slurm/head
    image: debian-12
    size: { memory: 768M }
  compute:
    recipe: slurm/compute
    image: debian-12
    count: 2..10 # `up` makes two; `scale` may go up to ten
    size: { memory: 256M }
