//! The library's versions.

use std::ffi::{CStr, c_char};

/// The version of the binary interface that this header describes. A library with the same version, or the
/// same soname, can replace this one without recompiling a program that calls no function which the changelog
/// lists as removed.
pub const RAFT_ABI_VERSION: u32 = 1;

const VERSION: &CStr = match CStr::from_bytes_with_nul(concat!(env!("CARGO_PKG_VERSION"), "\0").as_bytes()) {
    Ok(version) => version,
    Err(_) => panic!("a version without a NUL byte"),
};

/// See `raft_version_number`.
const NUMBER: u32 = number(env!("CARGO_PKG_VERSION_MAJOR")) * 1_000_000
    + number(env!("CARGO_PKG_VERSION_MINOR")) * 1_000
    + number(env!("CARGO_PKG_VERSION_PATCH"));

const fn number(digits: &str) -> u32 {
    match u32::from_str_radix(digits, 10) {
        Ok(number) => number,
        Err(_) => panic!("a part of the version is no number"),
    }
}

/// The version of the library, such as "1.2.3". The string is valid forever. Do not free it.
///
/// Threads: any, at any time.
#[unsafe(no_mangle)]
pub extern "C" fn raft_version() -> *const c_char {
    VERSION.as_ptr()
}

/// The version of the library as a number, such as 1002003 for "1.2.3": the RAFT_VERSION_NUMBER of its
/// header.
///
/// Threads: any, at any time.
#[unsafe(no_mangle)]
pub extern "C" fn raft_version_number() -> u32 {
    NUMBER
}

/// The RAFT_ABI_VERSION of the library. It equals the header's if the program runs with the library that it
/// was compiled for.
///
/// Threads: any, at any time.
#[unsafe(no_mangle)]
pub extern "C" fn raft_abi_version() -> u32 {
    RAFT_ABI_VERSION
}
