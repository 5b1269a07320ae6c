//! The attribute [`macro@needs`].

use std::sync::OnceLock;

use proc_macro::{Literal, TokenStream, TokenTree};
use uo2cb_test_support::Need;

/// Cargo does not notice that the host has changed.
const REMEDY: &str = "once that is fixed, run `cargo clean -p uo2cb-test-needs`";

/// Marks a test of the default tier as ignored if the host lacks something, as in `#[needs(Fuse, Namespaces)]`.
///
/// An argument is a variant of [`Need`], or the path of a program. The test harness cannot ignore a test that has
/// started, so the host is probed when the test is compiled.
#[proc_macro_attribute]
pub fn needs(arguments: TokenStream, test: TokenStream) -> TokenStream {
    // Attributes are expanded in order, and `#[test]` removes itself.
    let is_test_attribute =
        |token| matches!(token, TokenTree::Group(group) if group.stream().to_string() == "test");
    assert!(test.clone().into_iter().any(is_test_attribute), "put #[needs] above #[test]");

    let mut missing = arguments.into_iter().filter_map(|argument| match argument {
        TokenTree::Ident(name) => probe(&name.to_string()),
        TokenTree::Literal(path) => {
            let path = path.to_string().replace('"', "");
            (!std::path::Path::new(&path).exists()).then_some(path)
        }
        _ => None,
    });
    let Some(missing) = missing.next() else { return test };

    let reason = Literal::string(&format!("needs {missing}; {REMEDY}"));
    let ignore: TokenStream = format!("#[ignore = {reason}]").parse().expect("the attribute is valid");
    ignore.into_iter().chain(test).collect()
}

/// Describes what is missing. Each need is probed only once for all tests of a crate.
fn probe(name: &str) -> Option<String> {
    static RESULTS: [OnceLock<Option<String>>; Need::ALL.len()] =
        [const { OnceLock::new() }; Need::ALL.len()];

    let index = Need::ALL.iter().position(|need| format!("{need:?}") == name);
    let index = index.unwrap_or_else(|| panic!("unknown need {name}; expected one of {:?}", Need::ALL));
    RESULTS[index].get_or_init(|| Need::ALL[index].probe().err()).clone()
}
