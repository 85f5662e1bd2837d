/* Merges the code and data of the payload into one section, which begins with its state. */
SECTIONS {
    payload : {
        *(.data.shim_state)
        *(.text .text.* .rodata .rodata.*)
    }
    ASSERT(SIZEOF(payload) <= 2 * 4096, "the payload overlaps FILTER_ADDRESS")
}
