"""What cutheal does with the operating system: processes, sockets, CPUs, disks, clocks and guests."""
