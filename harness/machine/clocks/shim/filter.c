// Generates the seccomp filter from the table in payload/timed_calls.c. It is a classic BPF program:
//
//     allow the call unless the architecture is x86-64
//     for each rule: if the number matches, return a verdict or go to check_origin
//     allow the call
//     check_origin: allow the call if the payload made it, and otherwise stop for the tracer
//
// Calls without a rule are decided by their number alone. The kernel caches such verdicts, and then does not
// run the filter for them at all.
#include "filter.h"

#include <linux/audit.h>
#include <linux/filter.h>
#include <linux/seccomp.h>

#include "payload/clocks.h"
#include "payload/timed_calls.h"

static const short SYNC_CALLS[] = {__NR_fsync, __NR_fdatasync, __NR_sync, __NR_syncfs};

#define INT32_SIGN_BIT 0x80000000
#define FIELD(name) offsetof(struct seccomp_data, name)
#define ARGUMENT(index) (FIELD(args) + (index) * sizeof(uint64_t))
#define HIGH_HALF(offset) ((offset) + sizeof(uint32_t))

struct assembler {
    struct sock_filter *code;
    int length;
    int origin_jumps[SYSCALL_NUMBER_LIMIT];  // the forward jumps to check_origin, which are resolved last
    int origin_jump_count;
};

// Appends an instruction that does not branch, and returns its index.
static int emit(struct assembler *bpf, int opcode, uint32_t operand) {
    bpf->code[bpf->length] = (struct sock_filter){.code = opcode, .k = operand};
    return bpf->length++;
}

// Appends a comparison of the accumulator. Each outcome skips the given number of instructions.
static int emit_branch(struct assembler *bpf, int test, uint32_t operand, int skip_if_true, int skip_if_false) {
    int index = emit(bpf, BPF_JMP | test | BPF_K, operand);
    bpf->code[index].jt = skip_if_true;
    bpf->code[index].jf = skip_if_false;
    return index;
}

// Loads 32 bits of `struct seccomp_data` into the accumulator. For a 64-bit field that is its low half.
static void emit_load(struct assembler *bpf, size_t offset) {
    emit(bpf, BPF_LD | BPF_W | BPF_ABS, offset);
}

static void emit_return(struct assembler *bpf, uint32_t verdict) {
    emit(bpf, BPF_RET | BPF_K, verdict);
}

static void emit_allow_if(struct assembler *bpf, int test, uint32_t operand) {
    emit_branch(bpf, test, operand, 0, 1);
    emit_return(bpf, SECCOMP_RET_ALLOW);
}

// Returns the distance of a jump from an earlier instruction to the next one that will be emitted.
static int distance_from(const struct assembler *bpf, int index) {
    return bpf->length - index - 1;
}

static void emit_trap(struct assembler *bpf) {
    bpf->origin_jumps[bpf->origin_jump_count++] = emit(bpf, BPF_JMP | BPF_JA, 0);
}

static void emit_trap_if_equal(struct assembler *bpf, uint32_t operand) {
    emit_branch(bpf, BPF_JEQ, operand, 0, 1);
    emit_trap(bpf);
}

static void emit_allow_if_null(struct assembler *bpf, int index) {
    emit_load(bpf, ARGUMENT(index));
    int low_half_check = emit_branch(bpf, BPF_JEQ, 0, 0, 0);
    emit_load(bpf, HIGH_HALF(ARGUMENT(index)));
    emit_allow_if(bpf, BPF_JEQ, 0);
    bpf->code[low_half_check].jf = distance_from(bpf, low_half_check);
}

static void emit_futex_rule(struct assembler *bpf, int time_index) {
    emit_allow_if_null(bpf, time_index);
    emit_load(bpf, ARGUMENT(1));
    emit(bpf, BPF_ALU | BPF_AND | BPF_K, FUTEX_OPERATION_MASK);
    for (size_t i = 0; i < ARRAY_LENGTH(TIMED_FUTEX_OPERATIONS); i++) {
        emit_trap_if_equal(bpf, TIMED_FUTEX_OPERATIONS[i]);
    }
    emit_return(bpf, SECCOMP_RET_ALLOW);
}

// This checks only the name of the option. The payload also checks its level.
static void emit_socket_option_rule(struct assembler *bpf) {
    emit_load(bpf, ARGUMENT(2));
    for (size_t i = 0; i < ARRAY_LENGTH(TIMEOUT_OPTIONS); i++) {
        emit_trap_if_equal(bpf, TIMEOUT_OPTIONS[i].name);
    }
    emit_return(bpf, SECCOMP_RET_ALLOW);
}

static void emit_clock_gettime_rule(struct assembler *bpf) {
    emit_load(bpf, ARGUMENT(0));
    for (int clock_id = 0; clock_id < MAX_CLOCKS; clock_id++) {
        if (dilated_clock_of(clock_id) != NOT_DILATED) {
            emit_trap_if_equal(bpf, clock_id);
        }
    }
    emit_return(bpf, SECCOMP_RET_ALLOW);
}

// Emits the rule for one call. It mirrors `needs_payload`, and is empty if the call is always allowed.
static void emit_rule(struct assembler *bpf, int number) {
    struct timed_call row = timed_call(number);
    switch (row.handling) {
    case WAIT_MILLISECONDS:
        emit_load(bpf, ARGUMENT(row.time_index));
        emit_allow_if(bpf, BPF_JEQ, 0);
        emit_allow_if(bpf, BPF_JSET, INT32_SIGN_BIT);
        emit_trap(bpf);
        break;
    case WAIT_DURATION:
    case WAIT_COUNTDOWN:
    case WAIT_DEADLINE:
    case WAIT_ON_CLOCK:
    case SLEEP:
        emit_allow_if_null(bpf, row.time_index);
        emit_trap(bpf);
        break;
    case FUTEX:
        emit_futex_rule(bpf, row.time_index);
        break;
    case SET_SOCKET_OPTION:
    case GET_SOCKET_OPTION:
        emit_socket_option_rule(bpf);
        break;
    case READ_CLOCK:
        if (number == __NR_clock_gettime) {
            emit_clock_gettime_rule(bpf);
        } else {
            emit_trap(bpf);
        }
        break;
    case CREATE_TIMER:
    case DELETE_TIMER:
    case SET_TIMER:
    case GET_TIMER:
    case ALARM:
        emit_trap(bpf);
        break;
    case DISABLED:
        emit_return(bpf, SECCOMP_RET_ERRNO | ENOSYS);
        break;
    }
}

static void emit_timed_call_rules(struct assembler *bpf) {
    for (int number = 0; number < SYSCALL_NUMBER_LIMIT; number++) {
        int number_check = emit_branch(bpf, BPF_JEQ, number, 0, 0);
        emit_rule(bpf, number);
        int rule_length = distance_from(bpf, number_check);
        bpf->code[number_check].jf = rule_length;
        if (rule_length == 0) {
            bpf->length = number_check;
        }
    }
}

static void emit_skipped_syncs(struct assembler *bpf) {
    for (size_t i = 0; i < ARRAY_LENGTH(SYNC_CALLS); i++) {
        emit_branch(bpf, BPF_JEQ, SYNC_CALLS[i], 0, 1);
        emit_return(bpf, SECCOMP_RET_ERRNO | 0);  // an errno of 0 makes the call return 0
    }
}

// The calls of the payload are in true time already, and stopping them again would loop forever.
static void emit_check_origin(struct assembler *bpf) {
    for (int i = 0; i < bpf->origin_jump_count; i++) {
        int jump = bpf->origin_jumps[i];
        bpf->code[jump].k = distance_from(bpf, jump);
    }
    _Static_assert((uint32_t)PAYLOAD_ADDRESS == 0, "the low half of an address must be its offset in the payload");
    emit_load(bpf, FIELD(instruction_pointer));
    int low_half_check = emit_branch(bpf, BPF_JGT, PAYLOAD_BYTES, 0, 0);
    emit_load(bpf, HIGH_HALF(FIELD(instruction_pointer)));
    emit_allow_if(bpf, BPF_JEQ, PAYLOAD_ADDRESS >> 32);
    bpf->code[low_half_check].jt = distance_from(bpf, low_half_check);
    emit_return(bpf, SECCOMP_RET_TRACE);
}

void build_filter(bool skip_syncs) {
    struct sock_fprog *program = (void *)FILTER_ADDRESS;
    struct assembler bpf = {.code = (void *)(program + 1)};

    emit_load(&bpf, FIELD(arch));
    emit_branch(&bpf, BPF_JEQ, AUDIT_ARCH_X86_64, 1, 0);
    emit_return(&bpf, SECCOMP_RET_ALLOW);

    emit_load(&bpf, FIELD(nr));
    emit_timed_call_rules(&bpf);
    if (skip_syncs) {
        emit_skipped_syncs(&bpf);
    }
    emit_return(&bpf, SECCOMP_RET_ALLOW);
    emit_check_origin(&bpf);

    program->len = bpf.length;
    program->filter = bpf.code;
}
