//! Declares a message once, for protobuf and for JSON.

/// Declares structs. A field is `TAG name: TYPE,`, with `as "Name"` before the colon if JSON spells it
/// differently. An enumeration is `enum Name`, and a list of them `enums Name`. `[oneof a, b]` after the
/// name lists fields of which a request may have only one.
macro_rules! messages {
    ($($(#[$doc:meta])* $name:ident $([oneof $($choice:ident),*])? { $($fields:tt)* })*) => {
        $(message!([$(#[$doc])* $name $($($choice)*)?] [] $($fields)*);)*
    };
}

/// Takes one field after the other, finds its protobuf type, and at last declares the struct.
macro_rules! message {
    ($head:tt $done:tt $tag:literal $field:ident $(as $json:literal)?: $($rest:tt)*) => {
        field_type!($head $done [$tag $field $($json)?] $($rest)*);
    };
    (
        [$(#[$doc:meta])* $name:ident $($choice:ident)*]
        [$([$tag:literal $field:ident $($json:literal)?] [$($type:tt)*] [$($proto:tt)*] [$($names:tt)*])*]
    ) => {
        $(#[$doc])*
        #[derive(Clone, PartialEq, prost::Message)]
        pub struct $name {
            $(#[prost($($proto)*, tag = $tag)] pub $field: $($type)*,)*
        }

        #[allow(unused_variables, reason = "a message may have no fields")]
        impl Json for $name {
            fn oneof(&self) -> &'static [&'static str] {
                &[$(stringify!($choice)),*]
            }

            fn write_fields(&self, out: &mut Vec<u8>) {
                $(json::write_field(out, [$($json,)? stringify!($field)][0], &self.$field, $($names)*);)*
            }

            fn read_field(&mut self, name: &str, value: &serde_json::Value) -> Result<(), String> {
                $(if json::is_named(name, [$($json,)? stringify!($field)][0]) {
                    return json::Field::read(&mut self.$field, value, $($names)*);
                })*
                Ok(())
            }
        }
    };
}

/// Adds a field's Rust type, its protobuf type, and the names of its values.
macro_rules! field_type {
    ($head:tt [$($done:tt)*] $field:tt enum $names:ident, $($rest:tt)*) => {
        message!($head [$($done)* $field [i32] [int32] [$names::NAMES]] $($rest)*);
    };
    ($head:tt [$($done:tt)*] $field:tt enums $names:ident, $($rest:tt)*) => {
        message!($head [$($done)* $field [Vec<i32>] [int32, repeated] [$names::NAMES]] $($rest)*);
    };
    ($head:tt [$($done:tt)*] $field:tt bool, $($rest:tt)*) => {
        message!($head [$($done)* $field [bool] [bool] [&[]]] $($rest)*);
    };
    ($head:tt [$($done:tt)*] $field:tt i64, $($rest:tt)*) => {
        message!($head [$($done)* $field [i64] [int64] [&[]]] $($rest)*);
    };
    ($head:tt [$($done:tt)*] $field:tt u64, $($rest:tt)*) => {
        message!($head [$($done)* $field [u64] [uint64] [&[]]] $($rest)*);
    };
    ($head:tt [$($done:tt)*] $field:tt u32, $($rest:tt)*) => {
        message!($head [$($done)* $field [u32] [uint32] [&[]]] $($rest)*);
    };
    ($head:tt [$($done:tt)*] $field:tt Bytes, $($rest:tt)*) => {
        message!($head [$($done)* $field [Bytes] [bytes = "bytes"] [&[]]] $($rest)*);
    };
    ($head:tt [$($done:tt)*] $field:tt String, $($rest:tt)*) => {
        message!($head [$($done)* $field [String] [string] [&[]]] $($rest)*);
    };
    ($head:tt [$($done:tt)*] $field:tt Vec<Bytes>, $($rest:tt)*) => {
        message!($head [$($done)* $field [Vec<Bytes>] [bytes = "bytes", repeated] [&[]]] $($rest)*);
    };
    ($head:tt [$($done:tt)*] $field:tt Vec<String>, $($rest:tt)*) => {
        message!($head [$($done)* $field [Vec<String>] [string, repeated] [&[]]] $($rest)*);
    };
    ($head:tt [$($done:tt)*] $field:tt Vec<$message:ident>, $($rest:tt)*) => {
        message!($head [$($done)* $field [Vec<$message>] [message, repeated] [&[]]] $($rest)*);
    };
    ($head:tt [$($done:tt)*] $field:tt Option<$message:ident>, $($rest:tt)*) => {
        message!($head [$($done)* $field [Option<$message>] [message, optional] [&[]]] $($rest)*);
    };
}

/// Declares the values of enumerations, which count from zero. Fields hold them as `i32`, because a client
/// may send any number.
macro_rules! enumerations {
    ($($(#[$doc:meta])* $name:ident { $($value:ident = $number:literal),* })*) => {$(
        $(#[$doc])*
        #[derive(Debug)]
        pub struct $name;

        impl $name {
            $(pub const $value: i32 = $number;)*
            const NAMES: &[&str] = &[$(stringify!($value)),*];
        }
    )*};
}
