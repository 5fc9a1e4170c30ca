//! Code that chooses by the `Kind` of a run must not silently exclude a new one.
//!
//! It either reads the kind's rules, or lists every kind in a `match`, which then stops compiling.

use crate::source::Source;
use syn::visit::Visit;
use syn::{BinOp, Expr, ExprMatch, Pat};

/// The modules that define the kinds.
const EXEMPT: [&str; 2] = ["crates/domain/src/run/kinds", "crates/engine/src/plan/kinds"];

/// Counts the paths such as `Kind::Drain`.
#[derive(Default)]
struct Mentions(usize);

impl Visit<'_> for Mentions {
    fn visit_path(&mut self, path: &syn::Path) {
        self.0 += usize::from(path.segments.iter().nth_back(1).is_some_and(|it| it.ident == "Kind"));
    }
}

fn kinds_in_pattern(pattern: &Pat) -> usize {
    let mut mentions = Mentions::default();
    mentions.visit_pat(pattern);
    mentions.0
}

fn is_kind(expr: &Expr) -> bool {
    let Expr::Path(path) = expr else { return false };
    let mut mentions = Mentions::default();
    mentions.visit_expr_path(path);
    mentions.0 > 0
}

/// Counts the comparisons in `a == Kind::A || b == Kind::B || ...`.
fn compared_kinds(expr: &Expr) -> usize {
    let Expr::Binary(binary) = expr else { return 0 };
    match binary.op {
        BinOp::Or(_) => compared_kinds(&binary.left) + compared_kinds(&binary.right),
        BinOp::Eq(_) => usize::from(is_kind(&binary.right)),
        _ => 0,
    }
}

/// Returns whether some arms name a kind and another one matches any kind.
fn has_catch_all(choice: &ExprMatch) -> bool {
    let is_open = |arm: &syn::Arm| {
        let is_none = matches!(&arm.pat, Pat::Ident(name) if name.ident == "None");
        kinds_in_pattern(&arm.pat) == 0 && arm.guard.is_none() && !is_none
    };
    choice.arms.iter().any(|arm| kinds_in_pattern(&arm.pat) > 0 && arm.guard.is_none())
        && choice.arms.iter().any(is_open)
}

/// Parses the arguments of `matches!`, and returns the pattern.
fn matched_pattern(input: syn::parse::ParseStream<'_>) -> syn::Result<Pat> {
    input.parse::<Expr>()?;
    input.parse::<syn::Token![,]>()?;
    let pattern = Pat::parse_multi(input)?;
    input.parse::<proc_macro2::TokenStream>()?;
    Ok(pattern)
}

/// Returns whether `expr` selects a set of kinds without listing the others.
pub fn is_partial_choice(expr: &Expr) -> bool {
    match expr {
        Expr::Match(choice) => has_catch_all(choice),
        Expr::Binary(_) => compared_kinds(expr) > 1,
        Expr::Let(binding) => kinds_in_pattern(&binding.pat) > 1,
        Expr::Macro(call) if call.mac.path.is_ident("matches") => {
            call.mac.parse_body_with(matched_pattern).is_ok_and(|pattern| kinds_in_pattern(&pattern) > 1)
        }
        Expr::MethodCall(call) if call.method == "contains" => {
            matches!(&*call.receiver, Expr::Array(list) if list.elems.iter().any(is_kind))
        }
        _ => false,
    }
}

fn violations(source: &Source) -> Vec<String> {
    if !source.is_product() || EXEMPT.iter().any(|dir| source.file.starts_with(dir)) {
        return Vec::new();
    }
    source
        .partial_kind_choices
        .iter()
        .map(|line| format!("{line}: use the kind's rules, or match every Kind"))
        .collect()
}

#[test]
fn choices_by_kind_are_exhaustive() {
    crate::enforce(violations);
}

#[test]
fn only_partial_choices_are_detected() {
    for (code, expected) in [
        ("match kind { Kind::Drain => 1, _ => 2 }", 1),
        ("match kind { Kind::Drain => 1, other => 2 }", 1),
        ("match (kind, 1) { (Kind::Drain, _) => 1, (_, 1) => 2 }", 1),
        ("matches!(kind, Kind::Drain | Kind::Reboot)", 1),
        ("[Kind::Drain, Kind::Reboot].contains(&kind)", 1),
        ("kind == Kind::Drain || plan.kind == Kind::Reboot", 1),
        ("match kind { Kind::Drain | Kind::Roll => 1, Kind::Reboot => 2 }", 0),
        ("match kind { Some(Kind::Drain) => 1, Some(Kind::Reboot) => 2, None => 3 }", 0),
        ("match a { b if b == Kind::Drain => 1, _ => 2 }", 0),
        ("kind == Kind::Drain || kind.rules().reboots", 0),
    ] {
        let text = format!("fn f() {{ {code} }}");
        assert_eq!(
            violations(&Source::parse("crates/engine/src/step/x.rs", &text)).len(),
            expected,
            "{code}"
        );
        assert!(violations(&Source::parse("crates/domain/src/run/kinds/x.rs", &text)).is_empty());
    }
}
