//! Exports `raft_sim::playground::answer` to `engine.js`, which writes the request into one buffer and reads
//! the response from another. The only unsafe code is the attribute that disables name mangling.
#![cfg(target_arch = "wasm32")]

use std::cell::RefCell;

use raft_sim::playground::{answer, answer_after_panic};

thread_local! {
    /// The link, followed by the file.
    static REQUEST: RefCell<Vec<u8>> = const { RefCell::new(Vec::new()) };
    static RESPONSE: RefCell<String> = const { RefCell::new(String::new()) };
}

/// Allocates a request buffer of this length, and returns its address.
// SAFETY, here and below: nothing else in the module has these names.
#[unsafe(no_mangle)]
pub extern "C" fn playground_question(length: usize) -> *mut u8 {
    REQUEST.set(vec![0; length]);
    REQUEST.with_borrow_mut(Vec::as_mut_ptr)
}

/// Handles the request. If a check fails, this traps, but the response is still available.
#[unsafe(no_mangle)]
pub extern "C" fn playground_run(link_length: usize) {
    std::panic::set_hook(Box::new(|panic| {
        RESPONSE.set(answer_after_panic(panic.payload_as_str().unwrap_or("a panic without words")));
    }));
    let request = REQUEST.take();
    let (link, file) = request.split_at(link_length);
    RESPONSE.set(answer(&String::from_utf8_lossy(link), file));
}

/// Returns the address of the response.
#[unsafe(no_mangle)]
pub extern "C" fn playground_answer() -> *const u8 {
    RESPONSE.with_borrow(|answer| answer.as_ptr())
}

/// Returns the length of the response in bytes.
#[unsafe(no_mangle)]
pub extern "C" fn playground_answer_length() -> usize {
    RESPONSE.with_borrow(String::len)
}
