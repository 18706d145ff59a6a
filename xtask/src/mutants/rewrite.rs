//! A source file with all its mutants in it, each behind a switch that is read at run time: so all of them are compiled at once.

use std::collections::BTreeMap;
use std::ops::Range;

use anyhow::{Context, Result};
use proc_macro2::Span;
use syn::spanned::Spanned;
use syn::visit::{self, Visit};
use syn::{BinOp, Expr, Member, UnOp};

use super::list::{Genre, Mutant, Place};

/// The file in which only these mutants are, by their numbers. Those that cannot be switched at run time are left out.
pub(super) fn rewritten(text: &str, mutants: &[(usize, &Mutant)]) -> Result<String> {
    let file = syn::parse_file(text).context("no Rust that is known here")?;
    let mut editor = Editor::default();
    for (number, mutant) in mutants {
        let here = editor.mutants.entry((mutant.genre, mutant.span.start)).or_default();
        here.push((*number, mutant.replacement.clone()));
    }
    editor.visit_file(&file);
    let mut new = String::new();
    editor.render(text, 0..text.len(), 0, &mut new);
    Ok(new)
}

/// The mutants that are in such a file.
pub(super) fn numbers(text: &str) -> impl Iterator<Item = usize> {
    text.split(OPEN)
        .skip(1)
        .filter_map(|rest| rest.split_once("*/")?.0.parse().ok())
}

/// Whose doing an error at this byte of such a file is.
pub(super) fn to_blame(text: &str, at: usize) -> Option<usize> {
    let before = text.get(..at)?;
    let mut open = vec![];
    for (start, _) in before.match_indices("/*") {
        match before[start..].strip_prefix(OPEN) {
            Some(rest) => open.push(rest.split_once("*/")?.0.parse().ok()?),
            None if before[start..].starts_with(CLOSE) => drop(open.pop()),
            None => {}
        }
    }
    // What is wrong around a mutant is told behind it.
    open.last().copied().or_else(|| numbers(before).last())
}

/// Around what a mutant has brought.
const OPEN: &str = "/*mutant ";
const CLOSE: &str = "/*end of mutant*/";

fn marked(number: usize, text: &str) -> String {
    format!("{OPEN}{number}*/{text}{CLOSE}")
}

/// Whether the mutant is at work, as an expression.
fn switch(number: usize) -> String {
    marked(number, &format!("crate::mutant_switch::is({number})"))
}

/// A part of what takes a place.
enum Piece {
    New(String),
    /// As it was, but for the edits within it.
    Old(Range<usize>),
}

use Piece::{New, Old};

struct Edit {
    range: Range<usize>,
    pieces: Vec<Piece>,
}

/// Finds the places. What is around comes before what is within.
#[derive(Default)]
struct Editor {
    mutants: BTreeMap<(Genre, Place), Vec<(usize, String)>>,
    edits: Vec<Edit>,
}

fn range(of: &impl Spanned) -> Range<usize> {
    of.span().byte_range()
}

/// A condition with `let` in it can only stand where it is.
fn has_let(expression: &Expr) -> bool {
    match expression {
        Expr::Let(_) => true,
        Expr::Binary(binary) => has_let(&binary.left) || has_let(&binary.right),
        _ => false,
    }
}

impl Editor {
    fn take(&mut self, genre: Genre, span: Span) -> Vec<(usize, String)> {
        let start = span.start();
        let place = Place {
            line: start.line,
            column: start.column + 1,
        };
        self.mutants.remove(&(genre, place)).unwrap_or_default()
    }

    fn edit(&mut self, range: Range<usize>, pieces: Vec<Piece>) {
        self.edits.push(Edit { range, pieces });
    }

    /// The text of a range, with the edits in it that come after the first `from`.
    fn render(&self, text: &str, range: Range<usize>, from: usize, new: &mut String) {
        let within = |edit: &Edit| range.start <= edit.range.start && edit.range.end <= range.end;
        let mut edits: Vec<(usize, &Edit)> = (self.edits.iter().enumerate().skip(from))
            .filter(|(_, edit)| within(edit))
            .collect();
        edits.sort_by_key(|(number, edit)| (edit.range.start, *number));
        let mut at = range.start;
        for (number, edit) in edits {
            // What lies in another one is rendered with that.
            if edit.range.start < at {
                continue;
            }
            new.push_str(&text[at..edit.range.start]);
            for piece in &edit.pieces {
                match piece {
                    New(piece) => new.push_str(piece),
                    Old(range) => self.render(text, range.clone(), number + 1, new),
                }
            }
            at = edit.range.end;
        }
        new.push_str(&text[at..range.end]);
    }

    /// A function's body: another one returns at once.
    fn body(&mut self, block: &syn::Block) {
        let (Some(first), Some(last)) = (block.stmts.first(), block.stmts.last()) else {
            return;
        };
        let wanted = self.take(Genre::FnValue, first.span());
        if !wanted.is_empty() {
            let body = range(first).start..range(last).end;
            let returns = |(number, value): (usize, String)| {
                let returned = marked(number, &format!("return {value};"));
                New(format!("if {} {{ {returned} }} ", switch(number)))
            };
            let pieces = wanted.into_iter().map(returns).chain([Old(body.clone())]);
            let pieces = pieces.collect();
            self.edit(body, pieces);
        }
    }
}

/// One of several, or what was there: `(if SWITCH {ONE} else if SWITCH {OTHER} else {OLD})`
fn chosen(ones: impl Iterator<Item = (usize, Vec<Piece>)>, old: Range<usize>) -> Vec<Piece> {
    let mut pieces = vec![New("(".to_owned())];
    for (number, one) in ones {
        pieces.push(New(format!("if {} {{{OPEN}{number}*/", switch(number))));
        pieces.extend(one);
        pieces.push(New(format!("{CLOSE}}} else ")));
    }
    pieces.extend([New("{".to_owned()), Old(old), New("})".to_owned())]);
    pieces
}

impl<'ast> Visit<'ast> for Editor {
    fn visit_item_fn(&mut self, item: &'ast syn::ItemFn) {
        self.body(&item.block);
        visit::visit_item_fn(self, item);
    }

    fn visit_impl_item_fn(&mut self, item: &'ast syn::ImplItemFn) {
        self.body(&item.block);
        visit::visit_impl_item_fn(self, item);
    }

    fn visit_trait_item_fn(&mut self, item: &'ast syn::TraitItemFn) {
        if let Some(block) = &item.default {
            self.body(block);
        }
        visit::visit_trait_item_fn(self, item);
    }

    fn visit_expr_binary(&mut self, binary: &'ast syn::ExprBinary) {
        let wanted = self.take(Genre::BinaryOperator, binary.op.span());
        if let Some((number, _)) = wanted.first()
            && !(has_let(&binary.left) || has_let(&binary.right))
        {
            let (whole, left, right) = (range(binary), range(&binary.left), range(&binary.right));
            let is = switch(*number);
            let text = |text: &str| New(text.replace("IS", &is));
            let pieces = match binary.op {
                // Of these there is one mutant each, and no operand is there twice: chains of them would grow beyond all measure.
                BinOp::Eq(_) | BinOp::Ne(_) => vec![text("(("), Old(whole.clone()), text(") != IS)")],
                BinOp::And(_) => vec![
                    text("(if ("),
                    Old(left),
                    text(") != IS {"),
                    Old(right),
                    text("} else {IS})"),
                ],
                BinOp::Or(_) => vec![
                    text("(if ("),
                    Old(left),
                    text(") == IS {"),
                    Old(right),
                    text("} else {!IS})"),
                ],
                _ => {
                    let other = |(number, operator): (usize, String)| {
                        let pieces = vec![Old(left.clone()), New(format!(" {operator} ")), Old(right.clone())];
                        (number, pieces)
                    };
                    chosen(wanted.into_iter().map(other), whole.clone())
                }
            };
            self.edit(whole, pieces);
        }
        visit::visit_expr_binary(self, binary);
    }

    fn visit_expr_unary(&mut self, unary: &'ast syn::ExprUnary) {
        let wanted = self.take(Genre::UnaryOperator, unary.op.span());
        if let Some((number, _)) = wanted.first() {
            let whole = range(unary);
            let pieces = match unary.op {
                UnOp::Not(_) => vec![
                    New("((".to_owned()),
                    Old(whole.clone()),
                    New(format!(") != {})", switch(*number))),
                ],
                _ => chosen([(*number, vec![Old(range(&unary.expr))])].into_iter(), whole.clone()),
            };
            self.edit(whole, pieces);
        }
        visit::visit_expr_unary(self, unary);
    }

    fn visit_arm(&mut self, arm: &'ast syn::Arm) {
        if let Some((number, _)) = self.take(Genre::MatchArm, arm.span()).first() {
            let pattern = range(&arm.pat);
            let guard = New(format!(" if !{}", switch(*number)));
            self.edit(pattern.clone(), vec![Old(pattern), guard]);
        }
        if let syn::Pat::Guard(syn::PatGuard { guard, .. }) = &arm.pat {
            let wanted = self.take(Genre::MatchArmGuard, guard.span());
            if !wanted.is_empty() && !has_let(guard) {
                let other = |(number, value): (usize, String)| (number, vec![New(value)]);
                let guard = range(guard);
                self.edit(guard.clone(), chosen(wanted.into_iter().map(other), guard));
            }
        }
        visit::visit_arm(self, arm);
    }

    fn visit_expr_struct(&mut self, made: &'ast syn::ExprStruct) {
        for field in &made.fields {
            let wanted = self.take(Genre::StructField, field.span());
            let (Some((number, _)), Some(rest), Member::Named(name)) = (wanted.first(), &made.rest, &field.member)
            else {
                continue;
            };
            let clone = match **rest {
                Expr::Path(_) | Expr::Field(_) => ".clone()",
                _ => "",
            };
            let other = vec![
                New("let rest: ".to_owned()),
                Old(range(&made.path)),
                New(" = ".to_owned()),
                Old(range(rest)),
                New(format!("{clone}; rest.{name}")),
            ];
            let mut pieces = vec![New(format!("{name}: "))];
            pieces.extend(chosen([(*number, other)].into_iter(), range(&field.expr)));
            self.edit(range(field), pieces);
        }
        visit::visit_expr_struct(self, made);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::mutants::list;

    fn mutant(text: &str, what: &str, genre: Genre, replacement: &str) -> Mutant {
        let at = text.find(what).unwrap();
        let line = text[..at].matches('\n').count() + 1;
        let column = at - text[..at].rfind('\n').map_or(0, |end| end + 1) + 1;
        Mutant {
            name: String::new(),
            file: String::new(),
            span: list::Span {
                start: Place { line, column },
            },
            replacement: replacement.to_owned(),
            genre,
        }
    }

    /// Without the marks, and with short switches.
    fn plain(text: &str) -> String {
        let mut text = text.replace(CLOSE, "").replace("crate::mutant_switch::is", "is");
        while let Some(start) = text.find(OPEN) {
            let end = start + text[start..].find("*/").unwrap() + 2;
            text.replace_range(start..end, "");
        }
        text
    }

    fn one(text: &str, what: &str, genre: Genre, replacements: &[&str]) -> String {
        let mutants: Vec<Mutant> = (replacements.iter())
            .map(|replacement| mutant(text, what, genre, replacement))
            .collect();
        let numbered: Vec<(usize, &Mutant)> = mutants.iter().enumerate().collect();
        let new = rewritten(text, &numbered).unwrap();
        syn::parse_file(&new).unwrap();
        plain(&new)
    }

    #[test]
    fn each_kind_of_mutant_stands_behind_its_switch() {
        let old = "fn f(a: u8) -> bool {\n    a < 2\n}\n";
        assert_eq!(
            one(old, "a < 2", Genre::FnValue, &["true", "false"]),
            "fn f(a: u8) -> bool {\n    if is(0) { return true; } if is(1) { return false; } a < 2\n}\n"
        );
        assert_eq!(
            one(old, "< 2", Genre::BinaryOperator, &["==", ">"]),
            "fn f(a: u8) -> bool {\n    (if is(0) {a == 2} else if is(1) {a > 2} else {a < 2})\n}\n"
        );
        assert_eq!(
            one("const A: bool = !b;", "!", Genre::UnaryOperator, &[""]),
            "const A: bool = ((!b) != is(0));"
        );
        let old = "fn f() { match a { 1 => b, _ if c => d, _ => e } }";
        assert_eq!(
            one(old, "1 =>", Genre::MatchArm, &[""]),
            "fn f() { match a { 1 if !is(0) => b, _ if c => d, _ => e } }"
        );
        assert_eq!(
            one(old, "c =>", Genre::MatchArmGuard, &["true", "false"]),
            "fn f() { match a { 1 => b, _ if (if is(0) {true} else if is(1) {false} else {c}) => d, _ => e } }"
        );
        assert_eq!(
            one("fn f() { A { a, ..b() } }", "a,", Genre::StructField, &[""]),
            "fn f() { A { a: (if is(0) {let rest: A = b(); rest.a} else {a}), ..b() } }"
        );
    }

    #[test]
    fn mutants_within_others_are_there_once_each() {
        let text = "fn f() { a == b && !c || d != e }";
        let wanted = [
            mutant(text, "a == b", Genre::FnValue, "true"),
            mutant(text, "||", Genre::BinaryOperator, "&&"),
            mutant(text, "&&", Genre::BinaryOperator, "||"),
            mutant(text, "== b", Genre::BinaryOperator, "!="),
            mutant(text, "!c", Genre::UnaryOperator, ""),
        ];
        let numbered: Vec<(usize, &Mutant)> = wanted.iter().enumerate().collect();
        let new = rewritten(text, &numbered).unwrap();
        assert_eq!(
            plain(&new),
            "fn f() { if is(0) { return true; } \
             (if ((if (((a == b) != is(3))) != is(2) {((!c) != is(4))} else {is(2)})) == is(1) {d != e} else {!is(1)}) }"
        );
        assert!((0..5).all(|number| numbers(&new).any(|one| one == number)));
    }

    #[test]
    fn an_error_is_the_doing_of_the_innermost_mutant_around_it() {
        let text = "fn f() { a - b(c + 1) }";
        let wanted = [
            mutant(text, "- b", Genre::BinaryOperator, "/"),
            mutant(text, "+", Genre::BinaryOperator, "*"),
        ];
        let numbered: Vec<(usize, &Mutant)> = wanted.iter().enumerate().collect();
        let new = rewritten(text, &numbered).unwrap();
        assert_eq!(to_blame(&new, new.find('/').unwrap()), None);
        assert_eq!(to_blame(&new, new.find(" / ").unwrap()), Some(0));
        assert_eq!(to_blame(&new, new.find(" * ").unwrap()), Some(1));
    }

    #[test]
    fn conditions_with_let_stay() {
        let text = "fn f() { if let Some(a) = b && a { c } }";
        assert_eq!(one(text, "&&", Genre::BinaryOperator, &["||"]), text);
    }
}
