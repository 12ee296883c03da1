# Installs Slurm as an administrator would, with its own name, folder and database, and runs the jobs 700 and 701.
set -e
mkdir -p /var/spool/oldctld; chown slurm: /var/spool/oldctld
useradd -m -u 5001 student
systemctl enable --now munge mariadb; systemctl enable slurmdbd slurmctld
mariadb -e "CREATE DATABASE acct; CREATE USER slurm@localhost IDENTIFIED BY 'earlier'; GRANT ALL ON acct.* TO slurm@localhost"
install -m 600 -o slurm /dev/null /etc/slurm/slurmdbd.conf
printf '%s\n' DbdHost=localhost SlurmUser=slurm StorageType=accounting_storage/mysql StorageLoc=acct StorageUser=slurm StoragePass=earlier > /etc/slurm/slurmdbd.conf
echo CgroupPlugin=cgroup/v1 > /etc/slurm/cgroup.conf
printf '%s\n' ClusterName=Old_Physics SlurmctldHost=localhost SlurmUser=slurm StateSaveLocation=/var/spool/oldctld SlurmdSpoolDir=/var/lib/slurm/slurmd \
  FirstJobId=700 ProctrackType=proctrack/linuxproc AccountingStorageType=accounting_storage/slurmdbd \
  "NodeName=$(hostname) NodeAddr=127.0.0.1" 'PartitionName=old Nodes=ALL Default=YES' > /etc/slurm/slurm.conf
systemctl restart slurmdbd
until sacctmgr -n show cluster; do sleep 1; done
systemctl restart slurmctld slurmd
until sinfo -h -o %T | grep -x idle; do sleep 1; done
for name in first second; do runuser -u student -- srun -D / -J $name true; done
until sacct -anXP -o state | grep -c COMPLETED | grep -x 2; do sleep 1; done
systemctl disable --now slurmd
