//! A program for the Rust client of the release, which must compile with today's client.
//!
//! It is generated from the released source, so it leaves out no request, and a test fails if it is edited. If it does not compile,
//! programs of users do not either: keep the released type as it is, and add a new one.

mod generate;
mod source;

/// Builds a struct from all its fields, or builds and matches all variants of an enum. A struct that can be built like this can
/// also be taken apart without `..`.
macro_rules! uses {
    (struct $name:ident: [$($derived:ident),*] { $($field:ident: $type:ty,)* }) => {
        const _: () = {
            fn build() -> impl $($derived +)* Send + Sync {
                $name { $($field: $crate::client::any::<$type>()),* }
            }
        };
    };
    (enum $name:ident: [$($derived:ident),*] {
        $($variant:ident $(($($part:ty),*))? $({ $($field:ident: $type:ty),* $(,)? })?,)*
    }) => {
        const _: () = {
            fn rebuild() -> impl $($derived +)* Send + Sync {
                match $crate::client::any::<$name>() {
                    $($name::$variant { .. } => $name::$variant
                        $(($($crate::client::any::<$part>()),*))?
                        $({ $($field: $crate::client::any::<$type>()),* })?,)*
                }
            }
        };
    };
}

#[rustfmt::skip]
#[expect(dead_code, reason = "it only has to compile")]
#[expect(clippy::implied_bounds_in_impls, reason = "it names each derived trait")]
mod generated {
    mod api;
    mod client;
    mod operation;
    mod request;
    mod result;
    mod task;
}

/// Stands for a value of the user.
fn any<T>() -> T {
    unreachable!("the program is compiled, and never run")
}

#[test]
fn the_program_is_the_one_that_the_released_source_gives() {
    for (name, text) in generate::files() {
        let path = format!("{}/tests/compatibility/client/generated/{name}.rs", env!("CARGO_MANIFEST_DIR"));
        if crate::release::is_recording() {
            fs_err::write(&path, &text).unwrap();
        }
        let is_unchanged = fs_err::read_to_string(&path).unwrap() == text;
        assert!(is_unchanged, "{path} was edited: restore it, and keep the client compatible instead");
    }
}

/// The OpenAPI document is a second source, which shows if the generator overlooks a request.
#[test]
fn the_program_builds_the_request_of_each_released_operation() {
    let program = include_str!("generated/request.rs");
    let requests = source::requests();
    for kind in crate::api::Schemas::openapi().operation_kinds() {
        let request = requests.iter().find(|request| request.kind == kind);
        let name = &request.unwrap_or_else(|| panic!("no request was found for `{kind}`")).name;
        assert!(program.contains(&format!("struct {name}:")), "{name} is not built");
    }
}
