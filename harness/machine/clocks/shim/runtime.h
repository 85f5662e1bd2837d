// The few pieces of a C library that the shim needs. It links no libc, so that it runs in any container.
#pragma once

#include <asm/unistd.h>
#include <linux/errno.h>
#include <linux/fcntl.h>
#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

typedef int64_t i64;

#define ARRAY_LENGTH(array) (sizeof(array) / sizeof((array)[0]))
#define PAGE_BYTES 4096
#define EXIT_CANNOT_RUN 127  // the status that shells use for a command that cannot be run

// Makes a system call. Returns its result, or a negated errno value.
// It is inline because the payload may refer to nothing outside of itself.
static inline i64 raw_syscall(i64 number, i64 arg0, i64 arg1, i64 arg2, i64 arg3, i64 arg4, i64 arg5) {
    register i64 r10 __asm__("r10") = arg3;
    register i64 r8 __asm__("r8") = arg4;
    register i64 r9 __asm__("r9") = arg5;
    i64 result = number;
    __asm__ volatile("syscall"
                     : "+a"(result)
                     : "D"(arg0), "S"(arg1), "d"(arg2), "r"(r10), "r"(r8), "r"(r9)
                     : "rcx", "r11", "memory");
    return result;
}

// SYSCALL(write, fd, buffer, size) casts its arguments and fills the unused ones with zero.
#define SYSCALL(name, ...) SYSCALL_PADDED(__NR_##name, __VA_ARGS__, 0, 0, 0, 0, 0, 0)
#define SYSCALL_PADDED(number, a, b, c, d, e, f, ...) \
    raw_syscall(number, (i64)(a), (i64)(b), (i64)(c), (i64)(d), (i64)(e), (i64)(f))

void *memcpy(void *target, const void *source, size_t size);
void *memset(void *target, int byte, size_t size);
size_t string_length(const char *string);
bool strings_equal(const char *left, const char *right);
bool starts_with(const char *string, const char *prefix);

// Parses a decimal integer, and advances the cursor past it and past one separator.
i64 parse_integer(const char **cursor);

// Parses a hexadecimal integer, with or without 0x, in the same way.
uint64_t parse_hexadecimal(const char **cursor);

// Opens /proc/PID/NAME. Returns a descriptor, or a negated errno value.
int open_proc_file(int pid, const char *name, int access_mode);

// Reads the start of /proc/PID/NAME as a string, which is empty if the file cannot be read.
void read_proc_file(int pid, const char *name, char *text, size_t size);

void print_error(const char *text);
_Noreturn void exit_process(int status);

// Prints the message, the detail and a negated errno value on one line, and exits.
_Noreturn void fail(const char *message, const char *detail, i64 error);
