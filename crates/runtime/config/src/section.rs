//! The [`section!`](crate::section!) macro and the traits through which sections are read.

use std::collections::BTreeMap;

use serde::de::DeserializeOwned;

use crate::field::leaves;
use crate::{Field, Kind, Layout, Located, Table};

/// Declares a struct that is read from a TOML table. Its doc comments are the user documentation.
///
/// Each field has the form `name [as "key"]: Type = kind [in range] [=> conversion]`:
///
/// | kind | meaning |
/// |---|---|
/// | `required(example)` | must be set. With an `Option` type, the rest of the section is still returned if it is not |
/// | `optional(example)` | an `Option` that is `None` if the key is absent |
/// | `default(value)` | has this value if the key is absent |
/// | `nested()` | a subsection; see [`Nested`] |
/// | `inline()` | another section whose keys appear in this table |
///
/// `: Default` implements that trait from the declared defaults, and requires `Clone`. Fields in
/// the `internal` block are not configurable. The `validate` function checks constraints between
/// keys, and runs only if all values are valid on their own.
///
/// ```
/// use std::time::Duration;
///
/// hearth_config::section! {
///     /// The admin listener.
///     #[derive(Clone, Debug)]
///     pub struct Admin: Default {
///         /// File that contains the bearer token.
///         token_file: Option<std::path::PathBuf> = optional(r#""admin.token""#),
///         /// Request timeout.
///         timeout as "timeout_s": Duration = default("5") in 1..=60 => Duration::from_secs,
///     }
///     internal {
///         backlog: u32 = 128,
///     }
/// }
/// assert_eq!(Admin::default().timeout, Duration::from_secs(5));
/// ```
#[macro_export]
macro_rules! section {
    (
        $(#[doc = $about:literal])+
        $(#[derive($($derive:path),+)])?
        $vis:vis struct $name:ident $(: $default:ident)? {
            $(
                $(#[doc = $doc:literal])*
                $field:ident $(as $key:literal)?: $type:ty = $kind:ident($($toml:literal)?)
                    $(in $range:expr)? $(=> $convert:expr)?,
            )+
        }
        $(internal {
            $($(#[$meta:meta])* $internal:ident: $internal_type:ty = $value:expr,)+
        })?
        $(validate $validate:path;)?
    ) => {
        $(#[doc = $about])+
        $(#[derive($($derive),+)])?
        $vis struct $name {
            $($(#[doc = $doc])* $vis $field: $type,)+
            $($($(#[$meta])* $vis $internal: $internal_type,)+)?
        }

        impl $crate::Section for $name {
            const DOC: &'static str = concat!($($about, "\n"),+);
            const FIELDS: &'static [$crate::Field] = &[$($crate::Field {
                key: [$($key,)? stringify!($field)][0],
                doc: concat!($($doc, "\n"),*),
                kind: $crate::section!(@kind $type, $kind($($toml)?)),
                range: [$(Some((*($range).start() as f64, *($range).end() as f64)),)? None][0],
            },)+];

            fn read(table: &$crate::Table<'_>) -> Option<Self> {
                let (mut fields, _fallbacks) = (Self::FIELDS.iter(), table.fallbacks());
                // Read every field before returning, so that all errors are reported.
                $(
                    let $field: Option<$type> =
                        $crate::section!(@read table, $kind, fields.next()?)$(.map($convert))?;
                )+
                let section = Self { $($field: $field?,)+ $($($internal: $value,)+)? };
                $(if table.fallbacks() == _fallbacks {
                    $validate(&section, table);
                })?
                Some(section)
            }
        }

        $(impl $default for $name {
            fn default() -> Self {
                // Parse the defaults only once: some callers are on the request path.
                static DEFAULT: std::sync::LazyLock<$name> = std::sync::LazyLock::new(|| {
                    $crate::parse("", |table| table.read()).expect("all defaults are valid")
                });
                DEFAULT.clone()
            }
        })?
    };
    (@kind $type:ty, required($toml:literal)) => { $crate::Kind::Required($toml) };
    (@kind $type:ty, optional($toml:literal)) => { $crate::Kind::Optional($toml) };
    (@kind $type:ty, default($toml:literal)) => { $crate::Kind::Default($toml) };
    (@kind $type:ty, inline()) => { $crate::Kind::Inline(<$type as $crate::Section>::FIELDS) };
    (@kind $type:ty, nested()) => { $crate::Kind::nested::<$type>() };
    (@read $table:ident, inline, $field:expr) => {{ $field; $crate::Section::read($table) }};
    (@read $table:ident, nested, $field:expr) => { $crate::Nested::read_from($table, $field.key) };
    (@read $table:ident, $kind:ident, $field:expr) => { $table.value($field) };
}

/// A struct declared with [`section!`](crate::section!).
pub trait Section: Sized {
    const DOC: &'static str;
    const FIELDS: &'static [Field];

    /// Reads the declared keys and ignores others; [`Table::read`] also rejects unknown keys.
    /// Returns `None` only after reporting an error.
    fn read(table: &Table<'_>) -> Option<Self>;
}

impl<T: Section> Section for Located<T> {
    const DOC: &'static str = T::DOC;
    const FIELDS: &'static [Field] = T::FIELDS;

    fn read(table: &Table<'_>) -> Option<Self> {
        Some(Self { value: T::read(table)?, line: table.line() })
    }
}

impl Table<'_> {
    /// Reads the table as `T` and rejects keys that `T` does not declare.
    #[must_use]
    pub fn read<T: Section>(&self) -> Option<T> {
        for key in self.keys().filter(|key| !declares(T::FIELDS, key)) {
            let known: Vec<_> = leaves(T::FIELDS).into_iter().map(|field| field.key).collect();
            self.reject_key(key, &known);
        }
        T::read(self)
    }
}

fn declares(fields: &[Field], key: &str) -> bool {
    fields.iter().any(|field| {
        if let Kind::Inline(inner) = field.kind { declares(inner, key) } else { field.key == key }
    })
}

impl Kind {
    #[must_use]
    pub const fn nested<T: Nested>() -> Self {
        Self::Nested { layout: T::LAYOUT, doc: T::Item::DOC, fields: T::Item::FIELDS }
    }
}

/// A type that holds subsections: a [`Section`] (read as empty if absent), or an `Option`, `Vec` or
/// `BTreeMap` of one.
pub trait Nested: Sized {
    type Item: Section;
    const LAYOUT: Layout;

    /// Returns `None` only after reporting an error.
    fn read_from(parent: &Table<'_>, key: &str) -> Option<Self>;
}

impl<T: Section> Nested for T {
    type Item = T;
    const LAYOUT: Layout = Layout::Table;

    fn read_from(parent: &Table<'_>, key: &str) -> Option<Self> {
        parent.table(key)?.read()
    }
}

impl<T: Section> Nested for Option<T> {
    type Item = T;
    const LAYOUT: Layout = Layout::Table;

    fn read_from(parent: &Table<'_>, key: &str) -> Option<Self> {
        if parent.contains(key) { T::read_from(parent, key).map(Some) } else { Some(None) }
    }
}

impl<T: Section> Nested for Vec<T> {
    type Item = T;
    const LAYOUT: Layout = Layout::Array;

    fn read_from(parent: &Table<'_>, key: &str) -> Option<Self> {
        Some(parent.tables(key).iter().filter_map(Table::read).collect())
    }
}

impl<K: DeserializeOwned + Ord, T: Section> Nested for BTreeMap<K, T> {
    type Item = T;
    const LAYOUT: Layout = Layout::Map;

    fn read_from(parent: &Table<'_>, key: &str) -> Option<Self> {
        let map = parent.table(key)?;
        let entry = |name| {
            let (key, value) = (map.parse_key(name), T::read_from(&map, name));
            key.zip(value)
        };
        Some(map.keys().filter_map(entry).collect())
    }
}
