//! Checks that imports in the libraries and in `zmsctl` point one way. Test code is exempt.

use std::{
    fs,
    path::{Path, PathBuf},
};

use syn::{
    Attribute, Expr, Item, Token, UseTree,
    punctuated::Punctuated,
    visit::{self, Visit},
};

/// The children of `parent`, from the highest layer to the lowest. A child may import only those listed after it.
/// Files of `parent` that are not listed rank above all layers, and so do its re-exports.
struct Layers {
    parent: &'static str,
    children: &'static str,
}

struct Rules {
    layers: &'static [Layers],
    /// A top-level module, and the only higher modules that may import it.
    restricted: &'static [(&'static str, &'static str)],
    /// The top-level modules whose children may not import each other.
    separate: &'static [&'static str],
    /// A top-level module, and a crate that it may not use.
    without_crate: &'static [(&'static str, &'static str)],
}

const OPERATOR: Rules = Rules {
    layers: &[Layers { parent: "", children: "migration admin" }],
    restricted: &[],
    separate: &[],
    without_crate: &[],
};

const CLIENT: Rules = Rules {
    layers: &[
        Layers {
            parent: "",
            children: "status default_engines testing client telemetry consumer producer routing settings kafka \
                       rocketmq engine registry trace config message util",
        },
        Layers {
            parent: "consumer",
            children: "cutover member control worker partition options handler status scheduler",
        },
        Layers { parent: "producer", children: "topics cutover pipeline clients buffer options status" },
    ],
    restricted: &[
        ("kafka", "default_engines testing client"),
        ("rocketmq", "default_engines"),
        ("producer", "status testing client telemetry"),
    ],
    separate: &[],
    without_crate: &[],
};

const CORE: Rules = Rules {
    layers: &[Layers {
        parent: "",
        children: "verify placement routing migration consumer producer stats metadata backoff \
                   command text",
    }],
    restricted: &[],
    separate: &[],
    without_crate: &[],
};

const ZMSCTL: Rules = Rules {
    layers: &[
        Layers {
            parent: "",
            children: "suggest without_registry cli commands foreground listing java_entries args output ops context \
                   command_line signal pattern time wrap text error exit",
        },
        Layers {
            parent: "ops",
            children: "monitoring doctor registry_file edits placement removal failure_topics migration repair inventory \
                   backlog brokers registry problem",
        },
    ],
    restricted: &[],
    separate: &["commands"],
    without_crate: &[("ops", "clap")],
};

const CRATES: [(&str, Rules); 4] = [
    ("sdk/operator/src/", OPERATOR),
    ("sdk/client/src/", CLIENT),
    ("sdk/core/src/", CORE),
    ("zmsctl/src/", ZMSCTL),
];

#[test]
fn the_architecture_page_lists_the_modules_in_order() {
    let page = include_str!("../../docs/design/architecture.md");
    let map = page.split("```text\n").find(|block| block.starts_with(CRATES[0].0)).unwrap();
    for (root, rules) in CRATES {
        let lines = map.lines().skip_while(|line| *line != root).skip(1);
        let mut listed: Vec<(&str, &str)> = Vec::new();
        let mut parent = "";
        for line in lines.take_while(|line| line.starts_with(' ')) {
            let is_nested = line.starts_with("    ");
            for name in line.split_whitespace().map_while(|word| word.strip_suffix('/')) {
                listed.push((if is_nested { parent } else { "" }, name));
                parent = if is_nested { parent } else { name };
            }
        }
        for layers in rules.layers {
            let names: Vec<_> = listed.iter().filter(|it| it.0 == layers.parent).map(|it| it.1).collect();
            assert_eq!(names, layers.children.split_whitespace().collect::<Vec<_>>(), "{root}");
        }
    }
}

impl Rules {
    /// Returns whether code in the module `from` may name the absolute path `to`.
    fn allow(&self, from: &[String], to: &[String]) -> bool {
        let (Some(source), Some(target)) = (from.first(), to.first()) else { return true };
        let is_excluded = |&(module, importers): &(&str, &str)| {
            module == target && module != source && !importers.split(' ').any(|name| name == source)
        };
        let is_sibling = source == target
            && self.separate.contains(&source.as_str())
            && from.get(1).is_some_and(|child| to.get(1) != Some(child));
        !is_sibling
            && !self.restricted.iter().any(is_excluded)
            && self.layers.iter().all(|layers| layers.allow(from, to))
    }
}

impl Layers {
    fn allow(&self, from: &[String], to: &[String]) -> bool {
        let rank = |name: &str| self.children.split_whitespace().position(|child| child == name);
        match (self.child(from), self.child(to)) {
            // Every top-level module needs a layer, so that a new one cannot escape the check.
            (Some(from), _) if self.parent.is_empty() && rank(from).is_none() => false,
            // A constant of the parent depends on no layer.
            (_, Some(to)) if to == to.to_uppercase() && to != "*" => true,
            (Some(from), Some(to)) => rank(from) <= rank(to),
            _ => true,
        }
    }

    fn child<'a>(&self, path: &'a [String]) -> Option<&'a str> {
        match path {
            [child, ..] if self.parent.is_empty() => Some(child),
            [parent, child, ..] if parent == self.parent => Some(child),
            _ => None,
        }
    }
}

/// Walks the module tree of a crate and collects the paths that break the rules.
struct Checker<'a> {
    rules: &'a Rules,
    source: &'a Path,
    module: Vec<String>,
    violations: Vec<String>,
}

impl Checker<'_> {
    fn visit_module_file(&mut self) {
        let base = self.source.join(self.module.iter().collect::<PathBuf>());
        let candidates =
            [base.join("lib.rs"), base.join("main.rs"), base.join("mod.rs"), base.with_extension("rs")];
        let text = candidates.iter().find_map(|path| fs::read_to_string(path).ok());
        let text = text.unwrap_or_else(|| panic!("no file for the module {}", base.display()));
        self.visit_file(&syn::parse_file(&text).expect("the module is valid Rust"));
    }

    fn check(&mut self, path: &[String]) {
        let levels_up = path.iter().take_while(|segment| *segment == "super").count();
        let absolute = match path {
            [first, rest @ ..] if first == "crate" => rest.to_vec(),
            _ if levels_up > 0 => {
                [&self.module[..self.module.len() - levels_up], &path[levels_up..]].concat()
            }
            [first, ..] => {
                let is_forbidden = |(module, name): &(&str, &str)| {
                    name == first && self.module.first().is_some_and(|own| own == module)
                };
                if self.rules.without_crate.iter().any(is_forbidden) {
                    self.violations.push(format!("{} uses {first}", self.module.join("::")));
                }
                return;
            }
            [] => return,
        };
        if !self.rules.allow(&self.module, &absolute) {
            self.violations.push(format!("{} imports {}", self.module.join("::"), absolute.join("::")));
        }
    }

    fn check_use(&mut self, prefix: &[String], tree: &UseTree) {
        let extended = |name: &syn::Ident| [prefix, &[name.to_string()]].concat();
        match tree {
            UseTree::Path(path) => self.check_use(&extended(&path.ident), &path.tree),
            UseTree::Group(group) => group.items.iter().for_each(|tree| self.check_use(prefix, tree)),
            UseTree::Name(name) => self.check(&extended(&name.ident)),
            UseTree::Rename(rename) => self.check(&extended(&rename.ident)),
            UseTree::Glob(_) => self.check(&[prefix, &["*".to_owned()]].concat()),
        }
    }
}

impl Visit<'_> for Checker<'_> {
    fn visit_item(&mut self, item: &Item) {
        match item {
            Item::Mod(module) if is_test_code(&module.attrs) => {}
            Item::Use(import) if is_test_code(&import.attrs) => {}
            Item::Use(import) => self.check_use(&[], &import.tree),
            Item::Mod(module) => {
                self.module.push(module.ident.to_string());
                match module.content {
                    Some(_) => self.visit_item_mod(module),
                    None => self.visit_module_file(),
                }
                self.module.pop();
            }
            _ => visit::visit_item(self, item),
        }
    }

    fn visit_path(&mut self, path: &syn::Path) {
        self.check(&path.segments.iter().map(|segment| segment.ident.to_string()).collect::<Vec<_>>());
        visit::visit_path(self, path);
    }

    fn visit_macro(&mut self, call: &syn::Macro) {
        self.visit_path(&call.path);
        if let Ok(arguments) = call.parse_body_with(Punctuated::<Expr, Token![,]>::parse_terminated) {
            for argument in &arguments {
                self.visit_expr(argument);
            }
        }
    }

    /// The path in `pub(in crate::module)` is not an import.
    fn visit_visibility(&mut self, _: &syn::Visibility) {}
}

fn is_test_code(attributes: &[Attribute]) -> bool {
    let conditions = attributes.iter().filter(|attribute| attribute.path().is_ident("cfg"));
    conditions.filter_map(|attribute| attribute.meta.require_list().ok()).any(|list| {
        let condition = list.tokens.to_string().replace(' ', "");
        condition == "test" || condition.starts_with("all(test,")
    })
}

fn checker<'a>(rules: &'a Rules, source: &'a str) -> Checker<'a> {
    Checker { rules, source: Path::new(source), module: Vec::new(), violations: Vec::new() }
}

#[test]
fn imports_point_one_way() {
    let violations = CRATES.map(|(root, rules)| {
        let source = format!("../{root}");
        let mut checker = checker(&rules, &source);
        checker.visit_module_file();
        checker.violations
    });
    assert!(violations.concat().is_empty(), "imports that break the rules: {violations:#?}");
}

#[test]
fn every_form_of_upward_import_is_found() {
    let code = "mod consumer { mod worker {
        use super::{cutover::Driver, partition::Commit, Subscription};
        use crate::{kafka::KafkaEngine, producer::Producer, routing::Router};
        fn run() { assert!(crate::Zms::is_open()); }
        #[cfg(test)] mod tests { use crate::testing::Sandbox; }
    } }";
    let mut checker = checker(&CLIENT, "");
    checker.visit_file(&syn::parse_file(code).unwrap());
    let expected = [
        "consumer::cutover::Driver",
        "consumer::Subscription",
        "kafka::KafkaEngine",
        "producer::Producer",
        "Zms::is_open",
    ];
    assert_eq!(checker.violations, expected.map(|path| format!("consumer::worker imports {path}")));
}

#[test]
fn a_command_imports_no_other_and_an_operation_neither_parses_nor_prints() {
    let code = "
        mod commands { mod pool { use super::topic::retire; use crate::{commands::pool::show, ops::removal}; } }
        mod ops { use clap::Args; use crate::{commands::pool, output::print, text::plural}; }";
    let mut checker = checker(&ZMSCTL, "");
    checker.visit_file(&syn::parse_file(code).unwrap());
    let expected = [
        "commands::pool imports commands::topic::retire",
        "ops uses clap",
        "ops imports commands::pool",
        "ops imports output::print",
    ];
    assert_eq!(checker.violations, expected);
}

#[test]
fn every_module_of_ops_has_a_layer() {
    let layers: Vec<_> = ZMSCTL.layers[1].children.split_whitespace().chain(["mod"]).collect();
    for entry in fs::read_dir("../zmsctl/src/ops").unwrap() {
        let path = entry.unwrap().path();
        assert!(layers.contains(&path.file_stem().unwrap().to_str().unwrap()), "{}", path.display());
    }
}
