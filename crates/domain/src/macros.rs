//! Macros for declarations that recur throughout this crate.

/// Declares a fieldless enum with one value per variant, the method that returns that value, and `ALL`.
macro_rules! enum_table {
    (
        $(#[$meta:meta])* pub enum $name:ident { $($(#[$variant_meta:meta])* $variant:ident => $row:expr,)* }
        $(#[$doc:meta])* $vis:vis fn $method:ident(self) -> $row_type:ty;
    ) => {
        $(#[$meta])*
        pub enum $name { $($(#[$variant_meta])* $variant,)* }

        impl $name {
            /// All variants, in declaration order.
            pub const ALL: [Self; [$(stringify!($variant)),*].len()] = [$(Self::$variant),*];

            $(#[$doc])*
            $vis fn $method(self) -> $row_type {
                match self { $(Self::$variant => $row,)* }
            }
        }
    };
}

/// Implements `Display` from a format string: `impl_display!(OpId, |id| "#{}", id.0)`.
macro_rules! impl_display {
    ($type:ty, |$value:ident| $($format:tt)*) => {
        impl std::fmt::Display for $type {
            fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                let $value = self;
                write!(f, $($format)*)
            }
        }
    };
}

/// Implements `Row` for a type, given the name and type of its key field.
macro_rules! impl_row {
    ($type:ty, $field:ident, $key:ty) => {
        impl $crate::base::table::Row for $type {
            type Key = $key;

            fn key(&self) -> &$key {
                &self.$field
            }
        }
    };
}

/// Implements the conversions for `#[serde(into = "String", try_from = "String")]` with `Display` and
/// `FromStr`.
macro_rules! impl_string_conversions {
    ($($name:ident),*) => {$(
        impl From<$name> for String {
            fn from(value: $name) -> Self {
                value.to_string()
            }
        }

        impl TryFrom<String> for $name {
            type Error = String;

            fn try_from(text: String) -> Result<Self, String> {
                text.parse()
            }
        }
    )*};
}
