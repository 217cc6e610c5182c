//! Exports `raft_sim::playground::answer` to `engine.js`, which writes the question into one buffer and reads
//! the answer from another. The only unsafe code is the attribute that keeps the names of the functions.
#![cfg(target_arch = "wasm32")]

use std::cell::RefCell;

use raft_sim::playground::{answer, answer_after_panic};

thread_local! {
    /// The link, followed by the file.
    static QUESTION: RefCell<Vec<u8>> = const { RefCell::new(Vec::new()) };
    static ANSWER: RefCell<String> = const { RefCell::new(String::new()) };
}

/// Makes room for a question of this length, and returns its address.
// SAFETY, here and below: nothing else in the module has these names.
#[unsafe(no_mangle)]
pub extern "C" fn playground_question(length: usize) -> *mut u8 {
    QUESTION.set(vec![0; length]);
    QUESTION.with_borrow_mut(Vec::as_mut_ptr)
}

/// Answers the question. If a check fails, this traps, and the answer is there all the same.
#[unsafe(no_mangle)]
pub extern "C" fn playground_run(link_length: usize) {
    std::panic::set_hook(Box::new(|panic| {
        ANSWER.set(answer_after_panic(panic.payload_as_str().unwrap_or("a panic without words")));
    }));
    let question = QUESTION.take();
    let (link, file) = question.split_at(link_length);
    ANSWER.set(answer(&String::from_utf8_lossy(link), file));
}

/// Returns the address of the answer.
#[unsafe(no_mangle)]
pub extern "C" fn playground_answer() -> *const u8 {
    ANSWER.with_borrow(|answer| answer.as_ptr())
}

/// Returns the length of the answer in bytes.
#[unsafe(no_mangle)]
pub extern "C" fn playground_answer_length() -> usize {
    ANSWER.with_borrow(String::len)
}
