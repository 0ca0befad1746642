//! Validates regular expressions for Envoy, which NACKs all routes of a listener if one is invalid. Envoy uses RE2, and
//! `regex_syntax` accepts more, so only syntax that both are known to support is allowed.

use regex_syntax::ast::parse::Parser;
use regex_syntax::ast::{
    AssertionKind, Ast, ClassSet, ClassSetItem, ClassSetRange, ClassUnicode, ClassUnicodeKind, Flag, Flags,
    FlagsItemKind, GroupKind, HexLiteralKind, Literal, LiteralKind, RepetitionKind, RepetitionRange, Span,
};

use super::conditions::Fault;

/// RE2's limit for a count in braces.
const MOST_REPEATS: u32 = 1000;
/// The maximum length of an expression with its repetitions expanded. RE2 limits the memory per expression.
const MOST_WRITTEN_OUT: usize = 50_000;
/// The names allowed in `\p{…}`. RE2 accepts only these spellings of them.
const UNICODE_CLASSES: &str = "Any C Cc Cf Co L Ll Lm Lo Lt Lu M Mc Me Mn N Nd Nl No P Pc Pd Pe Pf Pi Po Ps S Sc Sk Sm So \
    Z Zl Zp Zs Arabic Cyrillic Greek Han Hangul Hebrew Hiragana Katakana Latin Thai";

/// Returns `text` if it is a valid expression.
pub(super) fn regex(text: &str) -> Result<String, Fault> {
    parse(text).map(|_| text.to_owned())
}

/// Wraps `text` in a group for use in a longer expression. Removes its outer anchors, which could never match there.
pub(super) fn embedded(text: &str) -> Result<String, Fault> {
    let parsed = parse(text)?;
    let spans = [anchors(&parsed, true), anchors(&parsed, false)].concat();
    let is_anchor = |at: usize| spans.iter().any(|span| (span.start.offset..span.end.offset).contains(&at));
    let rest: String = text.char_indices().filter(|(at, _)| !is_anchor(*at)).map(|(_, c)| c).collect();
    Ok(format!("(?:{rest})"))
}

/// The spans of the expression's leading anchors if `start` is true, otherwise of its trailing anchors.
fn anchors(expression: &Ast, start: bool) -> Vec<Span> {
    let mut within = parts(expression).iter().filter(|part| !matches!(part, Ast::Flags(_)));
    match expression {
        Ast::Assertion(assertion) => match assertion.kind {
            AssertionKind::StartLine | AssertionKind::StartText if start => vec![assertion.span],
            AssertionKind::EndLine | AssertionKind::EndText if !start => vec![assertion.span],
            _ => Vec::new(),
        },
        Ast::Group(_) | Ast::Alternation(_) => within.flat_map(|part| anchors(part, start)).collect(),
        Ast::Concat(_) => {
            let outermost = if start { within.next() } else { within.next_back() };
            outermost.map(|part| anchors(part, start)).unwrap_or_default()
        }
        _ => Vec::new(),
    }
}

fn parse(text: &str) -> Result<Ast, Fault> {
    let wrong = |why: &str| Fault::new("UnsupportedValue", format!("`{text}` {why}"));
    let parsed = (1..=1024).contains(&text.len()).then(|| Parser::new().parse(text).ok()).flatten();
    let parsed = parsed.filter(is_allowed).ok_or_else(|| wrong("is not a valid RE2 regular expression"))?;
    if repeats(&parsed) > MOST_REPEATS {
        return Err(wrong(&format!("has more than {MOST_REPEATS} repetitions, which RE2 rejects")));
    }
    if written_out(&parsed) > MOST_WRITTEN_OUT {
        return Err(wrong("is too large when its repetitions are expanded"));
    }
    Ok(parsed)
}

fn parts(expression: &Ast) -> &[Ast] {
    match expression {
        Ast::Repetition(repetition) => std::slice::from_ref(&*repetition.ast),
        Ast::Group(group) => std::slice::from_ref(&*group.ast),
        Ast::Alternation(alternation) => &alternation.asts,
        Ast::Concat(concat) => &concat.asts,
        _ => &[],
    }
}

fn is_allowed(expression: &Ast) -> bool {
    let itself = match expression {
        Ast::Empty(_) | Ast::Dot(_) | Ast::ClassPerl(_) | Ast::Alternation(_) | Ast::Concat(_) => true,
        Ast::Flags(set) => allows_flags(&set.flags),
        Ast::Literal(literal) => allows_literal(literal),
        Ast::Assertion(assertion) => matches!(
            assertion.kind,
            AssertionKind::StartLine
                | AssertionKind::EndLine
                | AssertionKind::StartText
                | AssertionKind::EndText
                | AssertionKind::WordBoundary
                | AssertionKind::NotWordBoundary
        ),
        Ast::ClassUnicode(class) => allows_unicode(class),
        Ast::ClassBracketed(class) => matches!(&class.kind, ClassSet::Item(item) if allows_in_brackets(item)),
        Ast::Repetition(repetition) => !matches!(*repetition.ast, Ast::Repetition(_)),
        Ast::Group(group) => match &group.kind {
            GroupKind::CaptureIndex(_) => true,
            GroupKind::CaptureName { starts_with_p, name } => {
                *starts_with_p && name.name.bytes().all(|b| b.is_ascii_alphanumeric() || b == b'_')
            }
            GroupKind::NonCapturing(flags) => allows_flags(flags),
        },
    };
    itself && parts(expression).iter().all(is_allowed)
}

fn allows_flags(flags: &Flags) -> bool {
    flags.items.iter().all(|item| match &item.kind {
        FlagsItemKind::Negation => true,
        FlagsItemKind::Flag(flag) => {
            matches!(flag, Flag::CaseInsensitive | Flag::MultiLine | Flag::DotMatchesNewLine | Flag::SwapGreed)
        }
    })
}

fn allows_literal(literal: &Literal) -> bool {
    match literal.kind {
        LiteralKind::Verbatim | LiteralKind::Meta | LiteralKind::Superfluous | LiteralKind::Special(_) => true,
        // Envoy matches bytes.
        LiteralKind::HexFixed(HexLiteralKind::X) | LiteralKind::HexBrace(HexLiteralKind::X) => literal.c <= '\u{ff}',
        _ => false,
    }
}

fn allows_unicode(class: &ClassUnicode) -> bool {
    let is_known = |name: &str| UNICODE_CLASSES.split(' ').any(|known| known == name);
    match &class.kind {
        ClassUnicodeKind::OneLetter(letter) => is_known(&letter.to_string()),
        ClassUnicodeKind::Named(name) => is_known(name),
        ClassUnicodeKind::NamedValue { .. } => false,
    }
}

fn allows_in_brackets(item: &ClassSetItem) -> bool {
    let is_bare = |literal: &Literal| literal.kind == LiteralKind::Verbatim;
    match item {
        ClassSetItem::Ascii(_) | ClassSetItem::Perl(_) => true,
        ClassSetItem::Literal(literal) => allows_literal(literal),
        ClassSetItem::Range(ClassSetRange { start, end, .. }) => {
            // As bytes, `[\xe0-é]` runs backwards.
            let in_order = start.c.is_ascii() || is_bare(start) == is_bare(end);
            in_order && allows_literal(start) && allows_literal(end)
        }
        ClassSetItem::Unicode(class) => allows_unicode(class),
        ClassSetItem::Union(all) => match all.items.as_slice() {
            // Only RE2 parses `[--!]` as a range.
            [ClassSetItem::Literal(_), ClassSetItem::Literal(dash), _, ..] if dash.c == '-' && is_bare(dash) => false,
            items => items.iter().all(allows_in_brackets),
        },
        ClassSetItem::Empty(_) | ClassSetItem::Bracketed(_) => false,
    }
}

/// The expression's own repetition count in braces, at least 1.
fn count(expression: &Ast) -> u32 {
    let Ast::Repetition(repetition) = expression else { return 1 };
    let RepetitionKind::Range(range) = &repetition.op.kind else { return 1 };
    let (RepetitionRange::Exactly(most) | RepetitionRange::AtLeast(most) | RepetitionRange::Bounded(_, most)) = *range;
    most.max(1)
}

/// The largest repetition count in an expression. Nested counts multiply.
fn repeats(expression: &Ast) -> u32 {
    parts(expression).iter().map(repeats).max().unwrap_or(1).saturating_mul(count(expression))
}

fn written_out(expression: &Ast) -> usize {
    match parts(expression) {
        [] => expression.span().end.offset - expression.span().start.offset,
        within => (1 + within.iter().map(written_out).sum::<usize>()) * count(expression) as usize,
    }
}
