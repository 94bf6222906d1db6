//! Lists the variants of an enum in an array, for constants whose released type has a length.

use strum::VariantArray;

/// Returns the variants in their order. In a constant, a wrong length fails to compile.
pub(crate) const fn all<T: VariantArray + Copy, const N: usize>() -> [T; N] {
    match T::VARIANTS.split_first_chunk() {
        Some((all, [])) => *all,
        // invariant: only constants call this.
        _ => panic!("the length differs from the number of variants"),
    }
}
