//! `memcpy` and `memmove` for musl on x86-64.
//!
//! musl uses string instructions for every size. Their start-up time dominates the short copies with which Rust moves
//! values, and its backward copy moves one byte at a time. This code needs only SSE2, which every x86-64 processor has. It is
//! assembly because a compiler may turn a copying loop into a call of `memcpy`.

#![allow(unsafe_code)]

use std::arch::naked_asm;

/// # Safety
/// `from` must be readable and `to` writable for `count` bytes.
#[cfg_attr(target_env = "musl", unsafe(no_mangle))]
#[unsafe(naked)]
unsafe extern "C" fn memcpy(to: *mut u8, from: *const u8, count: usize) -> *mut u8 {
    naked_asm!("jmp {}", sym memmove)
}

/// # Safety
/// As for [`memcpy`]. The ranges may overlap.
#[cfg_attr(target_env = "musl", unsafe(no_mangle))]
#[unsafe(naked)]
unsafe extern "C" fn memmove(to: *mut u8, from: *const u8, count: usize) -> *mut u8 {
    // rdi is `to`, rsi is `from`, and rdx is `count`. Every size loads both ends of the source before it stores anything.
    naked_asm!(
        "mov rax, rdi",
        "cmp rdx, 16; jb 6f",
        "movups xmm0, [rsi]; movups xmm7, [rsi + rdx - 16]",
        "cmp rdx, 32; jbe 4f",
        "movups xmm1, [rsi + 16]; movups xmm6, [rsi + rdx - 32]",
        "cmp rdx, 64; jbe 3f",
        "movups xmm2, [rsi + 32]; movups xmm5, [rsi + rdx - 48]",
        "movups xmm3, [rsi + 48]; movups xmm4, [rsi + rdx - 64]",
        "cmp rdx, 128; jbe 2f",
        // The middle is copied in r9 blocks of 64 bytes, from the offset rcx on, in steps of r8.
        "lea r9, [rdx - 65]; shr r9, 6",
        // The copy runs backwards if the target begins inside the source.
        "lea rcx, [rdx - 128]; mov r8, -64",
        "mov r10, rdi; sub r10, rsi; cmp r10, rdx; jb 5f",
        "mov ecx, 64; mov r8d, 64",
        // The string instruction is faster for long ranges that are at least a cache line apart.
        "cmp rdx, 2048; jb 5f",
        "cmp r10, -64; ja 5f",
        "add rdi, 64; and rdi, -64",
        "mov rsi, rdi; sub rsi, r10",
        "lea rcx, [rax + rdx]; sub rcx, rdi",
        "rep movsb",
        "jmp 2f",
        "5: movups xmm8, [rsi + rcx]; movups xmm9, [rsi + rcx + 16]",
        "movups xmm10, [rsi + rcx + 32]; movups xmm11, [rsi + rcx + 48]",
        "movups [rax + rcx], xmm8; movups [rax + rcx + 16], xmm9",
        "movups [rax + rcx + 32], xmm10; movups [rax + rcx + 48], xmm11",
        "add rcx, r8; dec r9; jnz 5b",
        // Both ends are stored last.
        "2: movups [rax + 48], xmm3; movups [rax + rdx - 64], xmm4",
        "movups [rax + 32], xmm2; movups [rax + rdx - 48], xmm5",
        "3: movups [rax + 16], xmm1; movups [rax + rdx - 32], xmm6",
        "4: movups [rax], xmm0; movups [rax + rdx - 16], xmm7",
        "ret",
        // 8 to 15 bytes.
        "6: cmp edx, 8; jb 7f",
        "mov rcx, [rsi]; mov rsi, [rsi + rdx - 8]",
        "mov [rax], rcx; mov [rax + rdx - 8], rsi",
        "ret",
        // 4 to 7 bytes.
        "7: cmp edx, 4; jb 8f",
        "mov ecx, [rsi]; mov esi, [rsi + rdx - 4]",
        "mov [rax], ecx; mov [rax + rdx - 4], esi",
        "ret",
        // Up to 3 bytes: the first, the middle and the last one.
        "8: test edx, edx; jz 9f",
        "mov edi, edx; shr edi, 1",
        "movzx ecx, byte ptr [rsi]; movzx r8d, byte ptr [rsi + rdi]; movzx esi, byte ptr [rsi + rdx - 1]",
        "mov [rax], cl; mov [rax + rdi], r8b; mov [rax + rdx - 1], sil",
        "9: ret",
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_size_and_overlap_changes_exactly_the_target() {
        let original: Vec<u8> = (0..16_384u32)
            .map(|at| (at.wrapping_mul(2_654_435_761) >> 23) as u8)
            .collect();
        for count in (0..=330usize).chain(2_040..=2_120).chain([5_000]) {
            let (from, length) = (5_100 + count % 67, count as isize);
            for shift in (-130..=130).chain([-length - 1, -length, 1 - length, length - 1, length, length + 1]) {
                let (to, mut bytes) = (from.strict_add_signed(shift), original.clone());
                let copy = if shift.abs() >= length { memcpy } else { memmove };
                let base = bytes.as_mut_ptr();
                // SAFETY: both ranges lie within `bytes`.
                let returned = unsafe { copy(base.add(to), base.add(from), count) };
                assert_eq!(returned, base.wrapping_add(to));
                let is_exact = bytes[to..to + count] == original[from..from + count]
                    && bytes[..to] == original[..to]
                    && bytes[to + count..] == original[to + count..];
                assert!(is_exact, "{count} bytes from {from} to {to}");
            }
        }
    }
}
