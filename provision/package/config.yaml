# The settings of this machine's peer. Each key is a flag of `skein up`, `join` and `start`, and the command
# line outranks it: `man skein` has all. `skein check` finds mistakes, `systemctl restart skein` applies a change.
# A key that is taken out again keeps its last value: give it the default instead.

# Where the machine is.
#address: [192.168.1.10]
#zone: east

# What all peers share. It counts when the cluster is made.
#cluster-cidr: [10.244.0.0/16]
#service-cidr: [10.96.0.0/16]
#overlay: wireguard
#vip: 192.168.1.100

# Disks.
#data-dir: /var/lib/skein
#volumes-dir: /srv/volumes

#cloud-provider: external
#log-level: debug
