#!/bin/busybox sh
# The init script of the virtual machine. It runs /job.sh on top of the host's files, and then powers off.
set -e
/bin/busybox --install -s /bin
mkdir -p /host /memory /root /sys /proc

depmod
modprobe -a virtio_pci 9pnet_virtio 9p overlay tun fuse tcp_diag udp_diag

# The host's files are read-only, and the overlay keeps all writes in memory.
mount -t 9p -o trans=virtio,version=9p2000.L,cache=loose,msize=512000,ro host /host
mount -t tmpfs memory /memory
mkdir /memory/upper /memory/work
mount -t overlay -o lowerdir=/host,upperdir=/memory/upper,workdir=/memory/work files /root

mount -t proc proc /root/proc
mount -t sysfs sysfs /root/sys
mount -t devtmpfs devices /root/dev
mkdir /root/dev/shm
mount -t tmpfs -o mode=1777 shm /root/dev/shm
mount -t tmpfs -o mode=1777 run /root/run
ln -s /proc/self/fd /root/dev/fd
chmod 0666 /root/dev/net/tun /root/dev/fuse
ip link set lo up

# Debian's default is 0. The tests run as an ordinary user, so they request another scope through a pipe.
echo 1 >/root/proc/sys/kernel/yama/ptrace_scope
mkfifo -m 0666 /root/run/ptrace_scope
cp /bin/busybox /job.sh /root/run

# A process in a chroot may not create user namespaces, so this replaces the root instead.
exec switch_root /root /run/busybox sh -c '
    while read -r scope; do echo "$scope" >/proc/sys/kernel/yama/ptrace_scope; done <>/run/ptrace_scope &
    /run/busybox sh /run/job.sh
    echo "guest exit status: $?"
    /run/busybox poweroff -f
'
