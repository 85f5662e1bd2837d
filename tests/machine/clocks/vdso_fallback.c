// Runs under the shim, and makes the original vDSO ask the kernel, as it does with a clock source such as the HPET.
#include <assert.h>

#include "payload.h"

// The vDSO cannot read this clock on any machine.
enum { CLOCK_MONOTONIC = 1, CLOCK_BOOTTIME_ALARM = 9 };

int clock_gettime(int clock_id, struct time_value *result);

int main(void) {
    volatile struct shim_state *state = (void *)PAYLOAD_ADDRESS;
    struct time_value before, after, unused;
    clock_gettime(CLOCK_MONOTONIC, &before);
    state->vdso_clock_gettime(CLOCK_BOOTTIME_ALARM, &unused);
    assert(!state->can_use_vdso);
    clock_gettime(CLOCK_MONOTONIC, &after);
    assert(after.seconds >= before.seconds && after.seconds < before.seconds + 1000);
}
