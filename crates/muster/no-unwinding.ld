/* The release build aborts on a panic. Generic functions of the standard library get unwind tables all the same. */
SECTIONS { /DISCARD/ : { *(.eh_frame) *(.gcc_except_table .gcc_except_table.*) } } INSERT AFTER .text;

/* Without tables, the unwinder would abort when RUST_BACKTRACE asks for the backtrace of an ordinary error.
   A function without any effect takes its place, so backtraces are empty. */
EXTERN(getpid)
_Unwind_Backtrace = getpid;
