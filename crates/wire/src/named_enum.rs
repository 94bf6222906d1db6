//! Defines an enum whose variants have names in a protocol, from a table with one row per variant.

/// Each row is `Variant => "name"` or `Variant = number => "name"`. The enum gets `name`,
/// `Display` and the private constant `VARIANTS`, which is in the order of the rows.
macro_rules! named_enum {
    (
        $(#[$attribute:meta])* pub enum $name:ident;
        $($(#[$doc:meta])* $variant:ident $(= $number:literal)? => $word:literal,)*
    ) => {
        $(#[$attribute])*
        pub enum $name { $($(#[$doc])* $variant $(= $number)?,)* }

        impl $name {
            #[allow(dead_code, reason = "not every enum lists its variants")]
            const VARIANTS: [Self; [$($word),*].len()] = [$(Self::$variant),*];

            /// Returns the name that the specification uses.
            pub const fn name(self) -> &'static str {
                match self { $(Self::$variant => $word,)* }
            }
        }

        impl std::fmt::Display for $name {
            fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                formatter.write_str(self.name())
            }
        }
    };
}

pub(crate) use named_enum;
