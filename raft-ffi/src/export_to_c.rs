//! Exports functions that return a `raft_status`.

/// Exports each function under its name. C gets its error or panic as a `raft_status`. Every
/// [`OutParam`](crate::out_params::OutParam) has its safe value before the body runs.
macro_rules! export_to_c {
    ($(
        $(#[$attribute:meta])*
        fn $name:ident($($argument:ident: $type:ty),* $(,)?) -> CallResult $body:block
    )*) => {$(
        $(#[$attribute])*
        #[unsafe(no_mangle)]
        unsafe extern "C" fn $name($($argument: $type),*) -> $crate::status::raft_status {
            #[allow(unused_imports, reason = "all arguments may be out-parameters")]
            use $crate::out_params::NotAnOutParam as _;
            $($argument.clear();)*
            $crate::error::status_of(|| -> CallResult { $body })
        }
    )*};
}

pub(crate) use export_to_c;
