// System calls, strings and error output without libc.
#include "runtime.h"

enum { STDERR = 2 };

void *memcpy(void *target, const void *source, size_t size) {
    for (size_t i = 0; i < size; i++) {
        ((char *)target)[i] = ((const char *)source)[i];
    }
    return target;
}

void *memset(void *target, int byte, size_t size) {
    for (size_t i = 0; i < size; i++) {
        ((char *)target)[i] = byte;
    }
    return target;
}

size_t string_length(const char *string) {
    size_t length = 0;
    while (string[length]) {
        length++;
    }
    return length;
}

bool starts_with(const char *string, const char *prefix) {
    for (size_t i = 0; prefix[i]; i++) {
        if (string[i] != prefix[i]) {
            return false;
        }
    }
    return true;
}

bool strings_equal(const char *left, const char *right) {
    return starts_with(left, right) && left[string_length(right)] == '\0';
}

i64 parse_integer(const char **cursor) {
    const char *next = *cursor;
    bool is_negative = *next == '-';
    if (is_negative) {
        next++;
    }
    i64 value = 0;
    for (; *next >= '0' && *next <= '9'; next++) {
        value = value * 10 + (*next - '0');
    }
    *cursor = *next ? next + 1 : next;
    return is_negative ? -value : value;
}

uint64_t parse_hexadecimal(const char **cursor) {
    const char *next = *cursor;
    if (starts_with(next, "0x")) {
        next += 2;
    }
    uint64_t value = 0;
    for (; (*next >= '0' && *next <= '9') || (*next >= 'a' && *next <= 'f'); next++) {
        value = value * 16 + (*next <= '9' ? *next - '0' : *next - 'a' + 10);
    }
    *cursor = *next ? next + 1 : next;
    return value;
}

// The append functions terminate the string, and return a pointer to the terminator.
static char *append_string(char *end, const char *string) {
    size_t length = string_length(string);
    memcpy(end, string, length + 1);
    return end + length;
}

static char *append_decimal(char *end, unsigned value) {
    if (value >= 10) {
        end = append_decimal(end, value / 10);
    }
    end[0] = '0' + value % 10;
    end[1] = '\0';
    return end + 1;
}

int open_proc_file(int pid, const char *name, int access_mode) {
    char path[64];
    char *end = append_string(path, "/proc/");
    end = append_decimal(end, pid);
    end = append_string(end, "/");
    append_string(end, name);
    return SYSCALL(open, path, access_mode | O_CLOEXEC);
}

void read_proc_file(int pid, const char *name, char *text, size_t size) {
    int fd = open_proc_file(pid, name, O_RDONLY);
    i64 length = SYSCALL(read, fd, text, size - 1);
    SYSCALL(close, fd);
    text[length > 0 ? length : 0] = '\0';
}

void print_error(const char *text) {
    SYSCALL(write, STDERR, text, string_length(text));
}

_Noreturn void exit_process(int status) {
    for (;;) {
        SYSCALL(exit_group, status);
    }
}

_Noreturn void fail(const char *message, const char *detail, i64 error) {
    char suffix[32];
    char *end = append_string(suffix, " (errno ");
    end = append_decimal(end, -error);
    append_string(end, ")\n");
    print_error(message);
    print_error(detail);
    print_error(suffix);
    exit_process(EXIT_CANNOT_RUN);
}
