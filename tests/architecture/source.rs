//! Parses each source file once, and collects what the rules need.

use crate::kinds;
use proc_macro2::{Span, TokenStream, TokenTree};
use std::path::{Path, PathBuf};
use std::sync::LazyLock;
use syn::punctuated::Punctuated;
use syn::spanned::Spanned as _;
use syn::visit::{self, Visit};
use syn::{Attribute, Block, Expr, Item, Signature, Token, UseTree};

/// The source directories of the product, without the simulator and generated code.
const PRODUCT_DIRS: [&str; 6] = [
    "src",
    "crates/backend/src",
    "crates/console/src",
    "crates/domain/src",
    "crates/engine/src",
    "crates/rows/src",
];

#[derive(Default)]
pub struct Source {
    /// Relative to the repository.
    pub file: PathBuf,
    pub text: String,
    /// The path of the module within its crate.
    pub module: Vec<String>,
    /// The paths outside test code, in imports and elsewhere. `self` and `super` are resolved to start with
    /// `crate`.
    pub paths: Vec<Located<Vec<String>>>,
    /// The string literals outside test code.
    pub literals: Vec<Literal>,
    /// The names of all attributes other than documentation.
    pub attributes: Vec<Located<String>>,
    /// The number of lines of each function, without blank ones.
    pub function_lengths: Vec<Located<usize>>,
    /// The lines that would silently exclude a new `Kind`.
    pub partial_kind_choices: Vec<usize>,
}

pub struct Located<T> {
    pub line: usize,
    pub value: T,
}

pub struct Literal {
    pub line: usize,
    /// Its value, in double quotes.
    pub text: String,
    /// Whether it is the template of a `cmd!`.
    pub is_template: bool,
}

pub fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR"))
}

/// Returns every Rust file of the repository that is not generated.
pub fn all() -> &'static [Source] {
    static SOURCES: LazyLock<Vec<Source>> = LazyLock::new(|| {
        let mut sources = Vec::new();
        for dir in ["src", "tests", "benches", "crates"] {
            collect(Path::new(dir), &mut sources);
        }
        assert!(sources.iter().filter(|source| source.is_product()).count() > 400, "files are missing");
        sources.sort_by(|a, b| a.file.cmp(&b.file));
        sources
    });
    &SOURCES
}

fn collect(dir: &Path, sources: &mut Vec<Source>) {
    for entry in std::fs::read_dir(root().join(dir)).unwrap() {
        let entry = entry.unwrap();
        let file = dir.join(entry.file_name());
        if entry.path().is_dir() {
            collect(&file, sources);
        } else if file.extension().is_some_and(|it| it == "rs") && !file.ends_with("etcd.generated.rs") {
            sources.push(Source::parse(&file, &std::fs::read_to_string(entry.path()).unwrap()));
        }
    }
}

impl Source {
    pub fn parse(file: impl AsRef<Path>, text: &str) -> Self {
        let file = file.as_ref();
        let syntax = syn::parse_file(text).map_err(|error| format!("{}: {error}", file.display())).unwrap();
        let module = module_path(file);
        let is_test =
            module.iter().any(|name| ["tests", "testing", "samples", "fixtures"].contains(&name.as_str()));
        let source =
            Self { file: file.to_owned(), text: text.to_owned(), module: module.clone(), ..Self::default() };
        let mut collector = Collector { source, module, is_test };
        collector.visit_file(&syntax);
        collector.source
    }

    pub fn is_product(&self) -> bool {
        PRODUCT_DIRS.iter().any(|dir| self.file.starts_with(dir))
    }
}

fn module_path(file: &Path) -> Vec<String> {
    let file = file.with_extension("");
    let below_src = file.iter().skip_while(|part| *part != "src").skip(1);
    let mut path: Vec<String> = below_src.map(|part| part.to_string_lossy().into_owned()).collect();
    path.pop_if(|last| matches!(last.as_str(), "mod" | "lib" | "main"));
    path
}

struct Collector {
    source: Source,
    /// The current module, which may be declared inside the file.
    module: Vec<String>,
    is_test: bool,
}

impl Collector {
    fn add_path(&mut self, span: Span, segments: Vec<String>) {
        if self.is_test {
            return;
        }

        let mut value = Vec::new();
        if matches!(segments[0].as_str(), "self" | "super") {
            value.push("crate".to_owned());
            value.extend(self.module.clone());
        }

        for segment in segments {
            match segment.as_str() {
                "self" => {}
                "super" => drop(value.pop()),
                _ => value.push(segment),
            }
        }
        self.source.paths.push(Located { line: span.start().line, value });
    }

    fn add_imports(&mut self, tree: &UseTree, mut prefix: Vec<String>) {
        match tree {
            UseTree::Path(path) => {
                prefix.push(path.ident.to_string());
                return self.add_imports(&path.tree, prefix);
            }
            UseTree::Group(group) => {
                for item in &group.items {
                    self.add_imports(item, prefix.clone());
                }
                return;
            }
            UseTree::Name(name) => prefix.push(name.ident.to_string()),
            UseTree::Rename(rename) => prefix.push(rename.ident.to_string()),
            UseTree::Glob(_) => prefix.push("*".to_owned()),
        }
        self.add_path(tree.span(), prefix);
    }

    fn add_function(&mut self, signature: &Signature, body: &Block) {
        let line = signature.fn_token.span.start().line;
        let last = body.brace_token.span.close().end().line;
        let value =
            self.source.text.lines().take(last).skip(line - 1).filter(|text| !text.is_empty()).count();
        self.source.function_lengths.push(Located { line, value });
    }

    /// Finds the paths, macro calls and literals in the input of a macro that has its own syntax.
    fn scan(&mut self, tokens: TokenStream) {
        let parser = |input: syn::parse::ParseStream<'_>| {
            while !input.is_empty() {
                if input.peek(Token![#]) && input.peek2(syn::token::Bracket) {
                    // An attribute, such as a doc comment.
                    input.parse::<Token![#]>()?;
                    input.parse::<TokenTree>()?;
                } else if input.peek(syn::LitStr) {
                    self.visit_lit_str(&input.parse()?);
                } else if input.fork().parse::<syn::Macro>().is_ok() {
                    self.visit_macro(&input.parse()?);
                } else if input.fork().call(syn::Path::parse_mod_style).is_ok() {
                    self.visit_path(&input.call(syn::Path::parse_mod_style)?);
                } else if let TokenTree::Group(group) = input.parse()? {
                    self.scan(group.stream());
                }
            }
            Ok(())
        };
        syn::parse::Parser::parse2(parser, tokens).unwrap();
    }
}

impl Visit<'_> for Collector {
    fn visit_attribute(&mut self, attribute: &Attribute) {
        let Some(name) = attribute.path().get_ident().filter(|name| *name != "doc") else { return };
        self.source.attributes.push(Located { line: name.span().start().line, value: name.to_string() });
        let Ok(list) = attribute.meta.require_list() else { return };
        // Attributes are visited before the rest of their item, and the end of the item resets the flag.
        self.is_test |= name == "cfg" && list.tokens.to_string() == "test";
        self.scan(list.tokens.clone());
    }

    fn visit_item(&mut self, item: &Item) {
        let was_test = self.is_test;
        let depth = self.module.len();
        match item {
            Item::Mod(module) => self.module.push(module.ident.to_string()),
            Item::Fn(function) => self.add_function(&function.sig, &function.block),
            _ => {}
        }
        visit::visit_item(self, item);
        self.module.truncate(depth);
        self.is_test = was_test;
    }

    fn visit_impl_item(&mut self, item: &syn::ImplItem) {
        let was_test = self.is_test;
        if let syn::ImplItem::Fn(function) = item {
            self.add_function(&function.sig, &function.block);
        }
        visit::visit_impl_item(self, item);
        self.is_test = was_test;
    }

    fn visit_use_tree(&mut self, tree: &UseTree) {
        self.add_imports(tree, Vec::new());
    }

    fn visit_path(&mut self, path: &syn::Path) {
        if path.segments.len() > 1 {
            let segments = path.segments.iter().map(|segment| segment.ident.to_string()).collect();
            self.add_path(path.segments[0].ident.span(), segments);
        }
        visit::visit_path(self, path);
    }

    fn visit_lit_str(&mut self, literal: &syn::LitStr) {
        if !self.is_test {
            let text = format!("\"{}\"", literal.value());
            self.source.literals.push(Literal {
                line: literal.span().start().line,
                text,
                is_template: false,
            });
        }
    }

    fn visit_expr(&mut self, expr: &Expr) {
        if kinds::is_partial_choice(expr) {
            self.source.partial_kind_choices.push(expr.span().start().line);
        }
        visit::visit_expr(self, expr);
    }

    fn visit_macro(&mut self, call: &syn::Macro) {
        self.visit_path(&call.path);
        let first_literal = self.source.literals.len();
        match call.parse_body_with(Punctuated::<Expr, Token![,]>::parse_terminated) {
            Ok(arguments) => arguments.iter().for_each(|argument| self.visit_expr(argument)),
            Err(_) => self.scan(call.tokens.clone()),
        }
        if call.path.segments.last().is_some_and(|name| name.ident == "cmd")
            && let Some(template) = self.source.literals.get_mut(first_literal)
        {
            template.is_template = true;
        }
    }
}

#[test]
fn literals_exclude_comments_and_test_code() {
    let text = r#"#[cfg(test)]
        mod testing;
        /// "documentation"
        const A: &str = "first";
        #[cfg(test)]
        fn sample(_: [u8; 2]) { f("hidden }"); }
        table! { B => "second" } // "comment"
    "#;
    let found: Vec<_> =
        Source::parse("src/a.rs", text).literals.into_iter().map(|it| (it.line, it.text)).collect();
    assert_eq!(found, [(4, "\"first\"".to_owned()), (7, "\"second\"".to_owned())]);
    assert!(Source::parse("src/a/tests.rs", text).literals.is_empty());
}
