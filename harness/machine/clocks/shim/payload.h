// The payload is the code and data that the tracer copies into every traced process. Its source is in payload/.
//
// It is the linker section "payload", and it is mapped at the same address in every process:
//
//     PAYLOAD_ADDRESS       struct shim_state, followed by the code and its constants
//     FILTER_ADDRESS        the seccomp filter
//     CPU_TIMERS_ADDRESS    the POSIX timers that count CPU time (payload/timers.c)
//
// The tracer has the same mapping, and uses it as the template for each new program.
//
// The code is called from arbitrary places, which imposes three rules:
//
// - It may refer to nothing outside the section, and its tables may hold no pointers.
// - It may use only general-purpose registers, because the caller of a system call expects the others to survive.
// - It must use little stack, because a goroutine that makes a system call has only about 500 bytes to spare.
#pragma once

#include "runtime.h"

// The seccomp filter recognizes the payload by its address and outlives exec, so the address must be fixed.
// This one is just below the lowest address of a position-independent executable. The kernel maps nothing
// there, and the sanitizers of GCC and LLVM, which reserve most of the address space, leave it to the program.
#define PAYLOAD_ADDRESS 0x555000000000
#define FILTER_ADDRESS (PAYLOAD_ADDRESS + 2 * PAGE_BYTES)
#define CPU_TIMERS_ADDRESS (FILTER_ADDRESS + PAGE_BYTES)
#define CPU_TIMERS_BYTES (16 * PAGE_BYTES)
#define PAYLOAD_MAPPING_BYTES (CPU_TIMERS_ADDRESS + CPU_TIMERS_BYTES - PAYLOAD_ADDRESS)

// The linker defines these symbols at the boundaries of the section.
extern char __start_payload[], __stop_payload[];
#define PAYLOAD_BYTES ((size_t)(__stop_payload - __start_payload))

// The address that a symbol of the payload has in a traced process.
#define REMOTE_ADDRESS(symbol) (PAYLOAD_ADDRESS + ((char *)(symbol) - __start_payload))

// The address that a field of `struct shim_state` has in a traced process.
#define REMOTE_STATE(field) (PAYLOAD_ADDRESS + offsetof(struct shim_state, field))

// A timespec or a timeval. They differ only in the unit of the fraction.
struct time_value {
    i64 seconds;
    i64 fraction;
};

enum dilated_clock { REALTIME, MONOTONIC, BOOTTIME, MONOTONIC_RAW, CLOCK_COUNT, NOT_DILATED };

// A linear map from the machine's monotonic clock to a clock that the program sees:
//
//     dilated time = start_ns + (monotonic time - origin_ns) * rate / 2^32
struct clock_map {
    i64 origin_ns;
    i64 start_ns;
    i64 rate;
};

// A relative jump reaches 2 GB, so one area of stubs lies near the libraries and one near the executable.
enum stub_area { NEAR_LIBRARIES, NEAR_EXECUTABLE, STUB_AREA_COUNT };
#define STUB_AREA_BYTES (4 * PAGE_BYTES)

// dilation.py writes the first two fields while the process runs, and mirrors their layout.
struct shim_state {
    i64 generation;  // its lowest bit selects the active bank
    struct clock_map banks[2][CLOCK_COUNT];
    i64 vdso_start;
    i64 vdso_end;
    int (*vdso_clock_gettime)(int clock_id, struct time_value *result);  // the original function
    bool can_use_vdso;  // otherwise the payload reads the true clock with a system call
    i64 stub_areas[STUB_AREA_COUNT];  // addresses, or negated errno values
    i64 stubs_used[STUB_AREA_COUNT];
};

// Replacements for the functions of the vDSO.
int dilated_clock_gettime(int clock_id, struct time_value *result);
int dilated_gettimeofday(struct time_value *result, i64 *time_zone);
i64 dilated_time(i64 *result);

// Labels in payload/trampoline.S.
extern char enter_from_stub[], enter_from_tracer[];
extern char after_resumable_syscall[], resumable_syscall_interrupted[], socket_call_interrupted[];
