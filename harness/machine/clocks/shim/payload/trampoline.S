// The entry points of the payload, which take the place of a `syscall` instruction of the program.
//
// Each is entered by a jump, with the registers of the system call, and with the address after the program's
// `syscall` instruction in rcx. Like that instruction, it preserves the flags and all registers except rax, rcx
// and r11.

// The System V ABI lets a function use this many bytes below the stack pointer without moving it.
#define RED_ZONE_BYTES 128
#define SYSCALL_INSTRUCTION_BYTES 2
#define RESUME_WAIT (-514)                      // see kernel.h

// Leaves a `struct system_call` at the top of the stack.
.macro save_registers
        lea -RED_ZONE_BYTES(%rsp), %rsp
        pushfq
        push %rcx
        push %r9
        push %r8
        push %r10
        push %rdx
        push %rsi
        push %rdi
        push %rax
        cld                                     // C code expects the direction flag to be clear
.endm

// Pops all but the number of the call.
.macro restore_registers
        pop %rdi
        pop %rsi
        pop %rdx
        pop %r10
        pop %r8
        pop %r9
        pop %rcx
        popfq
        lea RED_ZONE_BYTES(%rsp), %rsp
.endm

        .text
        .globl enter_from_stub, enter_from_tracer, socket_call_interrupted
        .globl call_kernel_resumably, after_resumable_syscall, resumable_syscall_interrupted

// A patched site sends all its calls here. Those without a time go back to the program's own instruction, where
// signal handlers and thread cancellation expect a blocked thread to be.
enter_from_stub:
        save_registers
        mov %rsp, %rdi
        call needs_payload
        test %al, %al
        jnz .Lhandle_call
        pop %rax
        restore_registers
        lea -SYSCALL_INSTRUCTION_BYTES(%rcx), %rcx
        jmp *%rcx

// The tracer sends a call here after the filter has trapped it.
enter_from_tracer:
        save_registers
.Lhandle_call:
        mov %rsp, %rdi
        call handle_call
.Lreturn_result:
        pop %r11
        restore_registers
        jmp *%rcx

// The tracer moves an interrupted thread to one of the two labels below that end in `_interrupted`. If a signal
// handler runs, the thread continues at the label with EINTR. Otherwise the kernel restarts the call, which means
// that it puts the number back into rax and moves the thread back by two bytes, to the short jump before the label.

        jmp .Lresume_socket_call
socket_call_interrupted:
        jmp *%rcx
.Lresume_socket_call:
        save_registers
        mov %rsp, %rdi
        call resume_socket_call
        jmp .Lreturn_result

// i64 call_kernel_resumably(const struct system_call *call)
call_kernel_resumably:
        mov 0(%rdi), %rax
        mov 16(%rdi), %rsi
        mov 24(%rdi), %rdx
        mov 32(%rdi), %r10
        mov 40(%rdi), %r8
        mov 48(%rdi), %r9
        mov 8(%rdi), %rdi
        syscall
after_resumable_syscall:
        ret

        jmp .Lresume_wait
resumable_syscall_interrupted:
        ret
.Lresume_wait:
        mov $RESUME_WAIT, %rax
        ret
