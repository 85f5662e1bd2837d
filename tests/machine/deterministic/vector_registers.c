// Checks that the kernel keeps the registers of two threads apart, and restores them after a signal handler.
//
// It uses AVX and, if the CPU has it, PKRU, which comes after AVX-512 in the XSAVE area. It also checks that
// the kernel refuses AMX, whose registers it does not save.
#define _GNU_SOURCE
#include <cpuid.h>
#include <pthread.h>
#include <signal.h>
#include <stdint.h>
#include <stdio.h>
#include <string.h>
#include <sys/syscall.h>
#include <unistd.h>

enum { ARCH_REQ_XCOMP_PERM = 0x1023, XFEATURE_XTILEDATA = 18, ROUNDS = 50 };

struct registers {
    uint64_t ymm[4];
    uint32_t pkru;
};

static int has_pkru;

// Only the bits of protection key 15 are set, so that all memory stays accessible.
static struct registers pattern(uint32_t number) {
    return (struct registers){{number, number + 10, number + 20, number + 30}, has_pkru ? number << 30 : 0};
}

static inline void load(const struct registers *registers) {
    __asm__ volatile("vmovdqu %0, %%ymm15" : : "m"(registers->ymm));
    if (has_pkru) {
        __asm__ volatile("wrpkru" : : "a"(registers->pkru), "c"(0), "d"(0));
    }
}

static inline int still_holds(const struct registers *expected) {
    struct registers actual = {0};
    __asm__ volatile("vmovdqu %%ymm15, %0" : "=m"(actual.ymm));
    if (has_pkru) {
        __asm__ volatile("rdpkru" : "=a"(actual.pkru) : "c"(0) : "edx");
    }
    return memcmp(actual.ymm, expected->ymm, sizeof actual.ymm) == 0 && actual.pkru == expected->pkru;
}

static void overwrite_registers(int signal) {
    struct registers other = pattern(3);
    load(&other);
}

// Sends itself a signal repeatedly. The other thread runs during that system call.
static void *count_corruptions(void *number) {
    struct registers own = pattern((uintptr_t)number);
    long pid = getpid();
    long tid = syscall(SYS_gettid);
    uintptr_t corruptions = 0;
    for (int round = 0; round < ROUNDS; round++) {
        load(&own);
        syscall(SYS_tgkill, pid, tid, SIGUSR1);
        corruptions += !still_holds(&own);
    }
    return (void *)corruptions;
}

int main(void) {
    unsigned eax, ebx, ecx, edx;
    has_pkru = __get_cpuid_count(7, 0, &eax, &ebx, &ecx, &edx) && (ecx & bit_OSPKE);
    signal(SIGUSR1, overwrite_registers);
    pthread_t thread;
    void *in_thread;
    pthread_create(&thread, NULL, count_corruptions, (void *)1);
    void *in_main = count_corruptions((void *)2);
    pthread_join(thread, &in_thread);
    printf("corruptions: %lu\n", (uintptr_t)in_main + (uintptr_t)in_thread);
    printf("AMX: %s\n", syscall(SYS_arch_prctl, ARCH_REQ_XCOMP_PERM, XFEATURE_XTILEDATA) ? "refused" : "granted");
    return 0;
}
