//! Exports functions that return a `raft_status`.

/// Exports each function under its name. C gets its error or panic as a `raft_status`. Every
/// [`Out`](crate::output::Out) has its safe value before the body runs.
macro_rules! exported {
    ($(
        $(#[$attribute:meta])*
        fn $name:ident($($argument:ident: $type:ty),* $(,)?) -> Outcome $body:block
    )*) => {$(
        $(#[$attribute])*
        #[unsafe(no_mangle)]
        unsafe extern "C" fn $name($($argument: $type),*) -> $crate::status::raft_status {
            #[allow(unused_imports, reason = "all arguments may be out-parameters")]
            use $crate::output::NoOut as _;
            $($argument.clear();)*
            $crate::problem::status_of(|| -> Outcome { $body })
        }
    )*};
}

pub(crate) use exported;
