"""What cutheal does with the operating system: processes, disks, clocks and deterministic guests."""
