// Makes a system call, and records everything that the `syscall` instruction must leave alone.
//
//     void call_at_..._site(struct record *record)
//
// `Record` in kernel.py mirrors the structure.

#define NUMBER 0
#define ARGS 8
#define RESULT 56
#define ARGS_AFTER 64
#define FLAGS_BEFORE 112
#define FLAGS_AFTER 120
#define STACK_AFTER 128
#define STACK_BYTES 2048
#define STACK_FILL 0xa5

.macro begin_call
        push %rbx
        mov %rdi, %rbx
        std                                     // the payload has to clear this flag, and to restore it
        stc
        pushfq
        pop FLAGS_BEFORE(%rbx)
        lea -1(%rsp), %rdi
        mov $STACK_FILL, %al
        mov $STACK_BYTES, %ecx
        rep stosb
        mov NUMBER(%rbx), %rax
        mov ARGS + 0(%rbx), %rdi
        mov ARGS + 8(%rbx), %rsi
        mov ARGS + 16(%rbx), %rdx
        mov ARGS + 24(%rbx), %r10
        mov ARGS + 32(%rbx), %r8
        mov ARGS + 40(%rbx), %r9
.endm

.macro end_call
        mov %rax, RESULT(%rbx)
        mov %rdi, ARGS_AFTER + 0(%rbx)
        mov %rsi, ARGS_AFTER + 8(%rbx)
        mov %rdx, ARGS_AFTER + 16(%rbx)
        mov %r10, ARGS_AFTER + 24(%rbx)
        mov %r8, ARGS_AFTER + 32(%rbx)
        mov %r9, ARGS_AFTER + 40(%rbx)
        mov -8(%rsp), %rax                      // pushfq overwrites this word of the red zone
        pushfq
        pop FLAGS_AFTER(%rbx)
        mov %rax, -8(%rsp)
        cld
        lea -STACK_BYTES(%rsp), %rsi
        lea STACK_AFTER(%rbx), %rdi
        mov $STACK_BYTES, %ecx
        rep movsb
        pop %rbx
        ret
.endm

        .text
        .globl call_at_patchable_site, call_at_unpatchable_site

call_at_patchable_site:
        begin_call
        mov $0, %ecx                            // five bytes
        syscall
        end_call

call_at_unpatchable_site:
        begin_call
        jmp 1f
1:      syscall
        end_call

        .section .note.GNU-stack, "", @progbits
