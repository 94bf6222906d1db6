//! Defines the builder methods that assign one field.

/// Each row is `fn name(arguments) => field = value;`. The method takes and returns `self`.
macro_rules! setters {
    ($(
        $(#[$attribute:meta])*
        $vis:vis fn $name:ident($($argument:ident: $type:ty),*) => $($field:ident).+ = $value:expr;
    )*) => {$(
        $(#[$attribute])*
        #[must_use = "this method returns the changed value"]
        $vis fn $name(mut self, $($argument: $type),*) -> Self {
            self.$($field).+ = $value;
            self
        }
    )*};
}

pub(crate) use setters;
