# The x86-64 source of MACHINE_CODE in skew.py. A test assembles this file and compares the result.
#     as -o skew.o skew.s && objcopy -O binary skew.o skew.bin
        .intel_syntax noprefix

# skew.py writes these three parameters. In nanoseconds:
#     skewed time = true time + (true time - begin) * drift / 2^32 + ahead
begin:  .quad 0
drift:  .quad 0
ahead:  .quad 0

__vdso_clock_gettime:                   # (edi: clock id, rsi: result)
        mov eax, 228                    # __NR_clock_gettime
        syscall
        test eax, eax
        jnz 2f                          # return the kernel's error
        test edi, edi                   # CLOCK_REALTIME
        jz 1f
        cmp edi, 5                      # CLOCK_REALTIME_COARSE
        jne 2f                          # other clocks are not skewed
1:      imul rax, [rsi], 1000000000
        add rax, [rsi + 8]
        mov rcx, rax                    # the true time
critical_start:                         # skew.py never writes while a thread is between here ...
        sub rax, [rip + begin]
        imul qword ptr [rip + drift]
        shrd rax, rdx, 32
        add rax, rcx
        add rax, [rip + ahead]
critical_end:                           # ... and here
        cqo
        mov ecx, 1000000000
        idiv rcx
        mov [rsi], rax                  # seconds
        mov [rsi + 8], rdx              # nanoseconds
        xor eax, eax
2:      ret

__vdso_gettimeofday:                    # (rdi: result, rsi: time zone); either may be NULL
        mov r8, rdi
        mov r9, rsi
        sub rsp, 24
        xor edi, edi
        mov rsi, rsp
        call __vdso_clock_gettime
        test r8, r8
        jz 1f
        mov rax, [rsp]
        mov [r8], rax                   # seconds
        mov rax, [rsp + 8]
        cqo
        mov ecx, 1000
        idiv rcx
        mov [r8 + 8], rax               # microseconds
1:      test r9, r9
        jz 2f
        mov qword ptr [r9], 0           # no time zone
2:      add rsp, 24
        xor eax, eax
        ret

__vdso_time:                            # (rdi: result, or NULL); also returns the result
        mov r8, rdi
        sub rsp, 24
        xor edi, edi
        mov rsi, rsp
        call __vdso_clock_gettime
        mov rax, [rsp]                  # seconds
        add rsp, 24
        test r8, r8
        jz 1f
        mov [r8], rax
1:      ret
