// Code injection through ptrace, and vDSO patching.
//
// The tracer cannot map memory in another process. It makes the process do that itself, by temporarily
// writing a `syscall` instruction at its instruction pointer and running it with other register values.
#include "inject.h"

#include <elf.h>
#include <linux/mman.h>
#include <linux/prctl.h>
#include <linux/seccomp.h>

#include "payload.h"
#include "threads.h"
#include "x86.h"

enum {
    VDSO_MAX_BYTES = 4 * PAGE_BYTES,
    CODE_SEGMENT_64_BIT = 0x33,
    STUBS_BELOW_EXECUTABLE_BYTES = 1 << 20,
};

static const uint8_t SYSCALL_THEN_TRAP[] = {0x0f, 0x05, 0xcc};  // syscall; int3

// Remote system calls

// Runs one system call in a thread that has SYSCALL_THEN_TRAP at its instruction pointer. Returns its result, or
// -ESRCH if the thread was killed.
static i64 remote_syscall(int pid, const struct registers *saved, i64 number, i64 arg0, i64 arg1, i64 arg2,
                          i64 arg3) {
    struct registers registers = *saved;
    registers.orig_rax = NO_SYSCALL;  // keeps the kernel from restarting a call that was interrupted
    registers.rax = number;
    registers.rdi = arg0;
    registers.rsi = arg1;
    registers.rdx = arg2;
    registers.r10 = arg3;
    registers.r8 = 0;
    registers.r9 = 0;
    set_registers(pid, &registers);
    // SIGKILL also wakes a thread that has already stopped at the trap.
    if (!run_to_trap(pid) || get_registers(pid, &registers) != 0) {
        return -ESRCH;
    }
    return registers.rax;
}

// Maps executable memory at an address that must be free, or anywhere if the address is 0.
static i64 remote_mmap(int pid, const struct registers *saved, i64 address, i64 size) {
    int flags = MAP_PRIVATE | MAP_ANONYMOUS;
    if (address) {
        flags |= MAP_FIXED_NOREPLACE;
    }
    return remote_syscall(pid, saved, __NR_mmap, address, size, PROT_READ | PROT_WRITE | PROT_EXEC, flags);
}

static i64 remote_seccomp(int pid, const struct registers *saved) {
    i64 all_threads = SECCOMP_FILTER_FLAG_TSYNC;
    return remote_syscall(pid, saved, __NR_seccomp, SECCOMP_SET_MODE_FILTER, all_threads, FILTER_ADDRESS, 0);
}

static void install_remote_filter(int pid, const struct registers *saved) {
    if (remote_seccomp(pid, saved) == 0) {
        return;
    }
    // An unprivileged process may install a filter only after it has given up gaining privileges.
    remote_syscall(pid, saved, __NR_prctl, PR_SET_NO_NEW_PRIVS, 1, 0, 0);
    i64 error = remote_seccomp(pid, saved);
    if (error && error != -ESRCH) {
        fail("timeshim: cannot install a seccomp filter in a running process", "", error);
    }
}

// The auxiliary vector

// At exec, the stack holds argc, argv, a null pointer, the environment, a null pointer, and the vector.
static i64 auxv_from_stack(int pid, i64 stack_pointer, uint64_t type) {
    i64 argc;
    read_memory(pid, stack_pointer, &argc, sizeof argc);
    i64 address = stack_pointer + (1 + argc + 1) * sizeof(char *);

    i64 variable;
    do {
        read_memory(pid, address, &variable, sizeof variable);
        address += sizeof variable;
    } while (variable);

    for (;; address += sizeof(Elf64_auxv_t)) {
        Elf64_auxv_t entry;
        read_memory(pid, address, &entry, sizeof entry);
        if (entry.a_type == AT_NULL) {
            return 0;
        }
        if (entry.a_type == type) {
            return entry.a_un.a_val;
        }
    }
}

// Returns what getauxval(type) would return in the process.
static i64 remote_getauxval(int pid, i64 stack_pointer, uint64_t type) {
    int fd = open_proc_file(pid, "auxv", O_RDONLY);
    if (fd < 0) {  // the process belongs to another user
        return auxv_from_stack(pid, stack_pointer, type);
    }
    i64 value = 0;
    Elf64_auxv_t entry;
    while (SYSCALL(read, fd, &entry, sizeof entry) == sizeof entry && entry.a_type != AT_NULL) {
        if (entry.a_type == type) {
            value = entry.a_un.a_val;
        }
    }
    SYSCALL(close, fd);
    return value;
}

// The vDSO

// A local copy of the vDSO of a process.
struct vdso {
    i64 address;
    const char *image;
    const Elf64_Sym *symbols;
    int symbol_count;
    const char *strings;
};

static struct vdso read_vdso(int pid, i64 address) {
    static _Alignas(Elf64_Ehdr) char image[VDSO_MAX_BYTES];
    // The size varies between kernels. Reading page by page keeps an unmapped tail from slowing down the rest.
    for (int offset = 0; offset < VDSO_MAX_BYTES; offset += PAGE_BYTES) {
        read_memory(pid, address + offset, image + offset, PAGE_BYTES);
    }

    const Elf64_Ehdr *header = (void *)image;
    const Elf64_Phdr *segments = (void *)(image + header->e_phoff);
    i64 symbols_offset = 0;
    i64 strings_offset = 0;
    for (int i = 0; i < header->e_phnum; i++) {
        if (segments[i].p_type != PT_DYNAMIC) {
            continue;
        }
        for (const Elf64_Dyn *entry = (void *)(image + segments[i].p_offset); entry->d_tag; entry++) {
            if (entry->d_tag == DT_SYMTAB) {
                symbols_offset = entry->d_un.d_ptr;
            } else if (entry->d_tag == DT_STRTAB) {
                strings_offset = entry->d_un.d_ptr;
            }
        }
    }
    return (struct vdso){
        .address = address,
        .image = image,
        .symbols = (void *)(image + symbols_offset),
        // The string table directly follows the symbol table.
        .symbol_count = (strings_offset - symbols_offset) / (i64)sizeof(Elf64_Sym),
        .strings = image + strings_offset,
    };
}

// Returns the remote address of the replacement for a vDSO function, or 0 if it has none.
static i64 replacement_for(const char *name) {
    if (strings_equal(name, "__vdso_clock_gettime")) {
        return REMOTE_ADDRESS(dilated_clock_gettime);
    }
    if (strings_equal(name, "__vdso_gettimeofday")) {
        return REMOTE_ADDRESS(dilated_gettimeofday);
    }
    if (strings_equal(name, "__vdso_time")) {
        return REMOTE_ADDRESS(dilated_time);
    }
    return 0;
}

// Changes every symbol for one function. Each has two, such as `time` and `__vdso_time`.
static void repoint_symbols(int pid, const struct vdso *vdso, Elf64_Addr old_value, Elf64_Addr new_value) {
    for (int i = 0; i < vdso->symbol_count; i++) {
        const Elf64_Addr *value = &vdso->symbols[i].st_value;
        if (*value == old_value) {
            i64 offset = (const char *)value - vdso->image;
            write_memory(pid, vdso->address + offset, &new_value, sizeof new_value);
        }
    }
}

// For a new program, it is enough to change the symbol table before libc or the Go runtime reads it. The
// original functions stay intact, so the payload can still read the true time without a system call.
static void redirect_symbols(int pid, const struct vdso *vdso, struct shim_state *state) {
    for (int i = 0; i < vdso->symbol_count; i++) {
        const Elf64_Sym *symbol = &vdso->symbols[i];
        i64 replacement = replacement_for(vdso->strings + symbol->st_name);
        if (!replacement) {
            continue;
        }
        if (replacement == REMOTE_ADDRESS(dilated_clock_gettime)) {
            state->vdso_clock_gettime = (void *)(vdso->address + symbol->st_value);
            state->can_use_vdso = true;
        }
        repoint_symbols(pid, vdso, symbol->st_value, replacement - vdso->address);
    }
}

// A running program already has the addresses of the functions, so each one is overwritten with a jump. A
// function may be too short for an absolute jump, and the payload is too far away for a relative one. The
// relative jump therefore leads to an absolute one in the section headers, which are unused after loading.
static void redirect_functions(int pid, const struct vdso *vdso) {
    const Elf64_Ehdr *header = (void *)vdso->image;
    i64 spare_address = vdso->address + header->e_shoff;
    for (int i = 0; i < vdso->symbol_count; i++) {
        const Elf64_Sym *symbol = &vdso->symbols[i];
        i64 replacement = replacement_for(vdso->strings + symbol->st_name);
        if (!replacement) {
            continue;
        }
        i64 function = vdso->address + symbol->st_value;
        struct absolute_jump to_payload = encode_absolute_jump(replacement);
        struct relative_jump to_spare = encode_relative_jump(function, spare_address);
        write_memory(pid, spare_address, &to_payload, sizeof to_payload);
        write_memory(pid, function, &to_spare, sizeof to_spare);
        spare_address += sizeof to_payload;
    }
}

// Injection

// Returns the result of mapping the payload, which is PAYLOAD_ADDRESS on success.
static i64 install_payload(int pid, const struct registers *saved, enum process_phase phase, i64 vdso_address) {
    i64 executable = remote_getauxval(pid, saved->rsp, AT_PHDR) & -PAGE_BYTES;
    i64 mapping = remote_mmap(pid, saved, PAYLOAD_ADDRESS, PAYLOAD_MAPPING_BYTES);

    const struct shim_state *template = (void *)PAYLOAD_ADDRESS;
    struct shim_state state = *template;
    state.stub_areas[NEAR_LIBRARIES] = remote_mmap(pid, saved, 0, STUB_AREA_BYTES);
    state.stub_areas[NEAR_EXECUTABLE] =
        remote_mmap(pid, saved, executable - STUBS_BELOW_EXECUTABLE_BYTES, STUB_AREA_BYTES);

    struct vdso vdso = read_vdso(pid, vdso_address);
    state.vdso_start = vdso_address;
    state.vdso_end = vdso_address + ((const Elf64_Ehdr *)vdso.image)->e_shoff;  // the section headers come last
    if (phase == JUST_EXECUTED) {
        write_memory(pid, PAYLOAD_ADDRESS, template, PAYLOAD_BYTES);
        redirect_symbols(pid, &vdso, &state);
    } else {
        write_memory(pid, PAYLOAD_ADDRESS, template, CPU_TIMERS_ADDRESS - PAYLOAD_ADDRESS);  // includes the filter
        redirect_functions(pid, &vdso);
    }
    write_memory(pid, PAYLOAD_ADDRESS, &state, sizeof state);

    if (phase == ALREADY_RUNNING) {
        install_remote_filter(pid, saved);
    }
    return mapping;
}

bool inject_payload(int pid, const struct registers *registers, enum process_phase phase) {
    i64 vdso_address = remote_getauxval(pid, registers->rsp, AT_SYSINFO_EHDR);
    if (registers->cs != CODE_SEGMENT_64_BIT || !vdso_address) {
        // The memory of a process that was just killed reads as zeros, so it only seems to have no vDSO.
        if (get_registers(pid, &(struct registers){0}) == 0) {
            print_error("timeshim: a program that is 32-bit or has no vDSO runs at normal speed\n");
        }
        return true;
    }
    if (phase == ALREADY_RUNNING) {
        if (!hold_other_threads(pid) || is_held_thread_between(vdso_address, vdso_address + VDSO_MAX_BYTES)) {
            return false;
        }
    }

    // A signal would interrupt the remote calls, so all but the trap that ends each call are kept pending.
    i64 saved_mask;
    i64 all_but_trap = ~(1L << (SIGNAL_TRAP - 1));
    ptrace_request(PTRACE_GETSIGMASK, pid, sizeof saved_mask, &saved_mask);
    ptrace_request(PTRACE_SETSIGMASK, pid, sizeof all_but_trap, &all_but_trap);

    i64 saved_code;
    read_memory(pid, registers->rip, &saved_code, sizeof saved_code);
    write_memory(pid, registers->rip, SYSCALL_THEN_TRAP, sizeof SYSCALL_THEN_TRAP);

    i64 mapping = install_payload(pid, registers, phase, vdso_address);

    write_memory(pid, registers->rip, &saved_code, sizeof saved_code);
    set_registers(pid, registers);
    ptrace_request(PTRACE_SETSIGMASK, pid, sizeof saved_mask, &saved_mask);

    if (mapping != PAYLOAD_ADDRESS && mapping != -ESRCH) {
        fail("timeshim: cannot map its code into a traced process", "", mapping);
    }
    return true;
}
