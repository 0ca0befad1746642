//! NACK error messages: which resources they name, and how much of them is kept.

/// The bytes of a NACK message that are read and kept. Envoy truncates its messages at the same length.
pub(super) const LONGEST: usize = 4_096;

/// Whether `text` contains `name` as a whole name, and not only as part of a longer one.
pub(in crate::xds) fn mentions(text: &str, name: &str) -> bool {
    let part_of_a_name = |c: char| c.is_ascii_alphanumeric() || matches!(c, '.' | '-' | ':' | '_' | '/');
    !name.is_empty()
        && text.match_indices(name).any(|(at, _)| {
            let before = text[..at].chars().next_back();
            let mut after = text[at + name.len()..].chars();
            // Clients punctuate: `cluster checkout.shop:8080: bad` ends the name with a colon that no port follows.
            let next = after.next();
            let ends = match next {
                Some(':' | '.') => !after.next().is_some_and(|c| c.is_ascii_alphanumeric()),
                Some(c) => !part_of_a_name(c),
                None => true,
            };
            !before.is_some_and(part_of_a_name) && ends
        })
}
