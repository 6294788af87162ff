//! An attribute that makes async functions return boxed futures, for dyn-compatible traits and for
//! type erasure at crate borders.
//!
//! It differs from `async-trait` in that all borrowed arguments share one lifetime, so the function
//! needs no `where` clause. rustc caches a proof of `Send` separately for each set of such clauses
//! (<https://github.com/rust-lang/rust/issues/87012>), which took most of the time of checking the
//! store, the server and the services.

use proc_macro::TokenStream;
use quote::{ToTokens as _, format_ident, quote};
use syn::visit_mut::{self, VisitMut};
use syn::{Block, FnArg, ImplItem, Item, Pat, ReturnType, Signature, TraitItem, Type, parse_quote};

/// Rewrites `async fn f(&self, a: &A) -> T` as `fn f<'a>(&'a self, a: &'a A) -> BoxFuture<'a, T>`.
///
/// Apply it to one function, or to a trait and each of its implementations. Type parameters must be
/// `'static`, and a type's lifetime parameter must be written as `'_`.
///
/// As with any async function, the future owns all arguments and does nothing until it is polled:
///
/// ```
/// use std::sync::Arc;
/// use std::task::{Context, Poll, Waker};
///
/// use hearth_boxed_async::boxed_async;
///
/// #[boxed_async]
/// trait Counter: Sync {
///     async fn add(&mut self, text: &str, permit: Arc<()>) -> &usize;
/// }
///
/// #[boxed_async]
/// impl Counter for usize {
///     async fn add(&mut self, text: &str, _: Arc<()>) -> &usize {
///         *self += text.len();
///         self
///     }
/// }
///
/// let counter: &mut dyn Counter = &mut 0;
/// let permit = Arc::new(());
/// drop(counter.add("cancelled", permit.clone()));
/// let mut future = counter.add("abc", permit.clone());
/// assert_eq!(Arc::strong_count(&permit), 2);
/// assert_eq!(future.as_mut().poll(&mut Context::from_waker(Waker::noop())), Poll::Ready(&3));
/// assert_eq!(Arc::strong_count(&permit), 1);
/// ```
#[proc_macro_attribute]
pub fn boxed_async(arguments: TokenStream, item: TokenStream) -> TokenStream {
    syn::parse_macro_input!(arguments as syn::parse::Nothing);
    let mut item = syn::parse_macro_input!(item as Item);
    match &mut item {
        Item::Fn(function) => rewrite(&mut function.sig, Some(&mut function.block)),
        Item::Trait(definition) => {
            for item in &mut definition.items {
                if let TraitItem::Fn(method) = item {
                    rewrite(&mut method.sig, method.default.as_mut());
                }
            }
        }
        Item::Impl(implementation) => {
            for item in &mut implementation.items {
                if let ImplItem::Fn(method) = item {
                    rewrite(&mut method.sig, Some(&mut method.block));
                }
            }
        }
        other => {
            let error = syn::Error::new_spanned(other, "expected a function, a trait or an impl");
            return error.into_compile_error().into();
        }
    }
    item.into_token_stream().into()
}

fn rewrite(signature: &mut Signature, body: Option<&mut Block>) {
    if signature.asyncness.take().is_none() {
        return;
    }
    NameElidedLifetimes.visit_signature_mut(signature);
    let output = match &signature.output {
        ReturnType::Default => parse_quote!(()),
        ReturnType::Type(_, output) => Type::clone(output),
    };
    signature.generics.params.insert(0, parse_quote!('future));
    signature.output = parse_quote! {
        -> ::std::pin::Pin<::std::boxed::Box<
            dyn ::std::future::Future<Output = #output> + ::std::marker::Send + 'future
        >>
    };
    if let Some(body) = body {
        wrap_body(signature, &output, body);
    }
}

fn wrap_body(signature: &mut Signature, output: &Type, body: &mut Block) {
    // An async block captures only what it uses, so it would drop an unused guard too early.
    let captures = signature.inputs.iter_mut().enumerate().map(|(index, input)| match input {
        FnArg::Receiver(receiver) => {
            let this = receiver.self_token;
            quote!(let _ = &#this;)
        }
        FnArg::Typed(argument) => {
            let name = match &*argument.pat {
                Pat::Ident(binding) => binding.ident.clone(),
                _ => format_ident!("argument_{index}"),
            };
            let pattern = std::mem::replace(&mut *argument.pat, parse_quote!(#name));
            quote!(let #name = #name; let #pattern = #name;)
        }
    });
    let statements = &body.stmts;
    body.stmts = parse_quote! {
        ::std::boxed::Box::pin(async move {
            // The first `return` sets the block's type, to which later values are then coerced.
            if let Some(typed) = None::<#output> {
                return typed;
            }
            #(#captures)*
            #(#statements)*
        })
    };
}

/// Replaces the elided lifetimes of a signature with `'future`.
struct NameElidedLifetimes;

impl VisitMut for NameElidedLifetimes {
    fn visit_receiver_mut(&mut self, receiver: &mut syn::Receiver) {
        if let Some((_, lifetime)) = &mut receiver.reference {
            lifetime.get_or_insert_with(|| parse_quote!('future));
        }
        visit_mut::visit_receiver_mut(self, receiver);
    }

    fn visit_type_reference_mut(&mut self, reference: &mut syn::TypeReference) {
        reference.lifetime.get_or_insert_with(|| parse_quote!('future));
        visit_mut::visit_type_reference_mut(self, reference);
    }

    fn visit_lifetime_mut(&mut self, lifetime: &mut syn::Lifetime) {
        if lifetime.ident == "_" {
            *lifetime = parse_quote!('future);
        }
    }

    // In `fn(&T)` and `Fn(&T)`, an elided lifetime belongs to that function type.
    fn visit_type_bare_fn_mut(&mut self, _: &mut syn::TypeBareFn) {}

    fn visit_parenthesized_generic_arguments_mut(
        &mut self,
        _: &mut syn::ParenthesizedGenericArguments,
    ) {
    }
}
