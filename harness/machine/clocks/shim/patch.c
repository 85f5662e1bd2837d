// Binary rewriting of system call sites.
//
// `syscall` is two bytes long, and a jump needs five. So the jump replaces an earlier instruction, the entry, which
// call_site.c chooses. A stub runs a copy of the prologue, which is the code from there to the `syscall`:
//
//     entry:  jmp stub                      stub:  <prologue>
//             <rest of the prologue>               lea back(%rip), %rcx
//             syscall                              jmp enter_from_stub
//     back:   ...
//
// Only that one instruction changes. A branch into the rest of the prologue, or a thread that was interrupted
// there, still finds the original code, and its call goes through the tracer.
#include "patch.h"

#include "call_site.h"
#include "decoder.h"
#include "threads.h"
#include "tracee.h"
#include "x86.h"

enum {
    STUB_BYTES = 64,
    STUBS_PER_AREA = STUB_AREA_BYTES / STUB_BYTES,
    MAX_JUMP_DISTANCE = 0x7ffff000,  // 2 GB, less a margin for the offsets within a site and a stub
};

// The machine code that follows the prologue in a stub. `syscall` overwrites rcx anyway.
struct __attribute__((packed)) stub_ending {
    uint8_t lea_rcx[3];
    int32_t back_displacement;
    struct absolute_jump to_payload;
};
_Static_assert(MAX_PROLOGUE_BYTES + sizeof(struct stub_ending) <= STUB_BYTES, "a stub must fit into its slot");

// A copy of the code around a `syscall` instruction.
struct call_site {
    i64 code_address;
    uint8_t code[CODE_BYTES];
    struct patch_plan plan;
};

static void write_stub(int tid, i64 stub_address, const struct call_site *site, i64 return_address) {
    int prologue_length = CODE_BYTES_BEFORE_SYSCALL - site->plan.entry;
    i64 lea_end = stub_address + prologue_length + offsetof(struct stub_ending, to_payload);
    struct stub_ending ending = {
        .lea_rcx = {0x48, 0x8d, 0x0d},
        .back_displacement = return_address - lea_end,
        .to_payload = encode_absolute_jump(REMOTE_ADDRESS(enter_from_stub)),
    };
    uint8_t stub[STUB_BYTES] = {0};
    memcpy(stub, site->code + site->plan.entry, prologue_length);
    memcpy(stub + prologue_length, &ending, sizeof ending);
    write_memory(tid, stub_address, stub, sizeof stub);
}

static void write_jump_to_stub(int tid, i64 stub_address, const struct call_site *site) {
    // The nops never run, but they keep the code decodable for the next site.
    uint8_t entry[MAX_INSTRUCTION_BYTES];
    memset(entry, OPCODE_NOP, sizeof entry);
    i64 entry_address = site->code_address + site->plan.entry;
    if (site->plan.needs_padding) {
        i64 padding_address = site->code_address + site->plan.padding;
        struct relative_jump to_stub = encode_relative_jump(padding_address, stub_address);
        write_memory(tid, padding_address, &to_stub, sizeof to_stub);
        struct short_jump to_padding = encode_short_jump(entry_address, padding_address);
        memcpy(entry, &to_padding, sizeof to_padding);
    } else {
        struct relative_jump to_stub = encode_relative_jump(entry_address, stub_address);
        memcpy(entry, &to_stub, sizeof to_stub);
    }
    write_memory(tid, entry_address, entry, site->plan.entry_length);
}

static i64 next_stub_address(const struct shim_state *state, enum stub_area area) {
    return state->stub_areas[area] + state->stubs_used[area] * STUB_BYTES;
}

static bool has_slot_in_reach(const struct shim_state *state, enum stub_area area, i64 address) {
    i64 distance = next_stub_address(state, area) - address;
    bool has_free_slot = state->stub_areas[area] > 0 && state->stubs_used[area] < STUBS_PER_AREA;
    return has_free_slot && distance >= -MAX_JUMP_DISTANCE && distance <= MAX_JUMP_DISTANCE;
}

void patch_call_site(int tid, i64 return_address, const struct shim_state *state) {
    enum stub_area area = has_slot_in_reach(state, NEAR_LIBRARIES, return_address) ? NEAR_LIBRARIES : NEAR_EXECUTABLE;
    if (!has_slot_in_reach(state, area, return_address)) {
        return;
    }
    struct call_site site;
    site.code_address = return_address - SYSCALL_INSTRUCTION_BYTES - CODE_BYTES_BEFORE_SYSCALL;
    read_memory(tid, site.code_address, site.code, sizeof site.code);
    if (!plan_patch(site.code, &site.plan)) {
        return;
    }
    // A running thread could fetch a half-written jump. If the threads cannot be stopped now, a later call retries.
    if (is_other_thread_transferring(tid) || !hold_other_threads(tid)) {
        return;
    }
    i64 stub_address = next_stub_address(state, area);
    write_stub(tid, stub_address, &site, return_address);
    write_jump_to_stub(tid, stub_address, &site);
    i64 stubs_used = state->stubs_used[area] + 1;
    write_memory(tid, REMOTE_STATE(stubs_used[area]), &stubs_used, sizeof stubs_used);
}
