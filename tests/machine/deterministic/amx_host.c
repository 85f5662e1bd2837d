// Makes ptrace behave as on a CPU with AMX, for a program that loads this library with LD_PRELOAD.
//
// Such a host has a larger XSAVE area, and rejects an attempt to set only a part of it. Build with
// -DEXTRA_COMPONENTS=MASK to report further components.
#define _GNU_SOURCE
#include <dlfcn.h>
#include <elf.h>
#include <errno.h>
#include <linux/ptrace.h>
#include <stdint.h>
#include <string.h>
#include <sys/uio.h>

#ifndef EXTRA_COMPONENTS
#define EXTRA_COMPONENTS 0
#endif

#define AMX_COMPONENTS (1UL << 17 | 1UL << 18)
enum { AMX_AREA_BYTES = 11008, XCR0_WORD = 464 / 8 };

static long (*real_ptrace)(int request, int pid, void *address, void *data);
static uint64_t area[AMX_AREA_BYTES / 8];

__attribute__((constructor)) static void find_real_ptrace(void) {
    real_ptrace = dlsym(RTLD_NEXT, "ptrace");
}

static long get_area(int pid, struct iovec *target) {
    struct iovec whole = {area, sizeof area};
    memset(area, 0, sizeof area);
    if (real_ptrace(PTRACE_GETREGSET, pid, (void *)NT_X86_XSTATE, &whole) < 0) {
        return -1;
    }
    area[XCR0_WORD] |= AMX_COMPONENTS | EXTRA_COMPONENTS;
    if (target->iov_len > sizeof area) {
        target->iov_len = sizeof area;
    }
    memcpy(target->iov_base, area, target->iov_len);
    return 0;
}

long ptrace(int request, int pid, void *address, void *data) {
    int is_xstate = address == (void *)NT_X86_XSTATE;
    if (is_xstate && request == PTRACE_GETREGSET) {
        return get_area(pid, data);
    }
    if (is_xstate && request == PTRACE_SETREGSET && ((struct iovec *)data)->iov_len < sizeof area) {
        errno = EFAULT;
        return -1;
    }
    return real_ptrace(request, pid, address, data);
}
