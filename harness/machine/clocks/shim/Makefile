# Builds ../timeshim, which is committed so that installing cutheal needs no compiler.
#
#     make -C harness/machine/clocks/shim          rebuild the committed executable
#     make -C harness/machine/clocks/shim check    fail unless it matches the source, byte for byte
#
# The committed executable is built with GCC 16.2.0 and binutils 2.46.1, from conda-forge.

CC = gcc
OUTPUT = ../timeshim
SOURCES = $(sort $(wildcard *.c))
PAYLOAD_SOURCES = $(sort $(wildcard payload/*.c payload/*.S))

# There is no libc, so the compiler must not emit calls to it or rely on its stack canary.
CFLAGS = -std=gnu23 -Os -Wall -Wextra -Werror -Wno-missing-field-initializers
CFLAGS += -ffreestanding -fno-stack-protector -fno-tree-loop-distribute-patterns
CFLAGS += -fpie -fcf-protection=none -fno-asynchronous-unwind-tables
# These flags follow from the rules in payload.h. The last one keeps the stack frames small.
PAYLOAD_FLAGS = -nostdlib -r -Wl,-T,payload/payload.ld,-z,noexecstack -fno-jump-tables -mgeneral-regs-only
PAYLOAD_FLAGS += -mpreferred-stack-boundary=3
LDFLAGS = -nostdlib -static -s -Wl,--build-id=none,-z,noseparate-code,-z,noexecstack,-n,--no-warn-rwx-segments

.PHONY: build check

# The payload is linked first and on its own, so that `nm` can check that it refers to nothing else.
build:
	payload=$$(mktemp) && trap 'rm -f "$$payload"' EXIT && \
		$(CC) $(CFLAGS) $(PAYLOAD_FLAGS) -o "$$payload" $(PAYLOAD_SOURCES) && \
		! nm --undefined-only "$$payload" | grep . && \
		$(CC) $(CFLAGS) $(LDFLAGS) -o $(OUTPUT) $(SOURCES) "$$payload"

check:
	rebuilt=$$(mktemp) && trap 'rm -f "$$rebuilt"' EXIT && \
		$(MAKE) --no-print-directory build OUTPUT="$$rebuilt" && cmp "$$rebuilt" $(OUTPUT)
