//! Exports a function for nodes and for clients.

/// Exports each function as `raft_node_NAME` and `raft_client_NAME`, with the rules of `export_to_c!`.
///
/// Write its comment for the node. In the header, the client's function gets it, with its own names, and the
/// node's is superseded. A paragraph that begins with `Node:` or `Client:` goes only to that function.
macro_rules! export_for_node_and_client {
    ($(
        $(#[$attribute:meta])*
        fn $name:ident($handle:ident: &dyn Handle, $($argument:ident: $type:ty),* $(,)?) -> CallResult
        $body:block
    )*) => {$(
        const _: () = {
            $(#[$attribute])*
            unsafe fn shared($handle: &dyn Handle, $($argument: $type),*) -> CallResult $body
            export_for_node_and_client!(
                @export "raft_node_", $crate::node::raft_node, $name($($argument: $type),*)
            );
            export_for_node_and_client!(
                @export "raft_client_", $crate::client::raft_client, $name($($argument: $type),*)
            );
        };
    )*};
    (@export $prefix:literal, $handle:ty, $name:ident($($argument:ident: $type:ty),*)) => {
        const _: () = {
            #[unsafe(export_name = concat!($prefix, stringify!($name)))]
            unsafe extern "C" fn export(
                handle: $crate::arguments::HandlePtr<$handle>,
                $($argument: $type),*
            ) -> $crate::status::raft_status {
                #[allow(unused_imports, reason = "all arguments may be out-parameters")]
                use $crate::out_params::NotAnOutParam as _;
                $($argument.clear();)*
                $crate::error::status_of(|| {
                    let handle = handle.get()?;
                    // SAFETY: the caller guarantees that the pointers are as the header says.
                    unsafe { shared(handle, $($argument),*) }
                })
            }
        };
    };
}

pub(crate) use export_for_node_and_client;
