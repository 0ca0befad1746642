//! The top-level modules of each crate in the workspace have no import cycles.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use regex::Regex;

/// The modules that each module imports.
type Imports = BTreeMap<String, BTreeSet<String>>;

/// The files under `path`, without tests and their fixtures.
fn files(path: PathBuf) -> Vec<PathBuf> {
    let name = path.file_stem().unwrap().to_str().unwrap();
    if name.ends_with("tests") || name == "fixtures" {
        Vec::new()
    } else if path.is_dir() {
        std::fs::read_dir(path).unwrap().flat_map(|entry| files(entry.unwrap().path())).collect()
    } else {
        Vec::from_iter(path.extension().is_some_and(|it| it == "rs").then_some(path))
    }
}

/// The text of `file`, without comments and inline tests.
fn code(file: &Path) -> String {
    let text = std::fs::read_to_string(file).unwrap();
    let lines = text.lines().take_while(|line| !line.ends_with("mod tests {"));
    lines.filter(|line| !line.trim_start().starts_with("//")).collect::<Vec<_>>().join("\n")
}

fn imports(source: &Path) -> Imports {
    let word = Regex::new(r"\w+").unwrap();
    // A name that the crate root re-exports stands for its module.
    let (root, mut exported) = (code(&source.join("lib.rs")), BTreeMap::new());
    for found in Regex::new(r"use (?:self::|crate::)?(\w+)::([^;]+);").unwrap().captures_iter(&root) {
        exported.extend(word.find_iter(&found[2]).map(|name| (name.as_str().to_owned(), found[1].to_owned())));
    }
    let path = Regex::new(r"\bcrate::(\w+|\{[^;]*)").unwrap();
    let first = Regex::new(r"(?:^|[{,])\s*(\w+)").unwrap();
    let mut imports = Imports::new();
    for file in files(source.to_owned()) {
        let top = Path::new(file.strip_prefix(source).unwrap().iter().next().unwrap());
        let (module, code) = (top.file_stem().unwrap().to_str().unwrap(), code(&file));
        let used = imports.entry(module.to_owned()).or_default();
        for found in path.captures_iter(&code) {
            for name in first.captures_iter(&found[1]) {
                used.insert(exported.get(&name[1]).map_or(&name[1], String::as_str).to_owned());
            }
        }
        used.remove(module);
    }
    imports
}

/// The modules that are in a cycle or import one, with their imports among those.
fn cyclic(mut imports: Imports) -> Imports {
    loop {
        let left: BTreeSet<String> = imports.keys().cloned().collect();
        imports.values_mut().for_each(|used| used.retain(|module| left.contains(module)));
        imports.retain(|_, used| !used.is_empty());
        if imports.len() == left.len() {
            return imports;
        }
    }
}

#[test]
fn top_level_modules_have_no_cycles() {
    let workspace = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
    let manifest = std::fs::read_to_string(workspace.join("Cargo.toml")).unwrap();
    let members = manifest.split_once("members = [").unwrap().1.split_once(']').unwrap().0;
    let members: Vec<&str> = members.split('"').skip(1).step_by(2).collect();
    assert!(members.contains(&"federation"), "{members:?}");
    let mut cycles =
        BTreeMap::from_iter(members.iter().map(|it| (it, cyclic(imports(&workspace.join(it).join("src"))))));
    cycles.retain(|_, modules| !modules.is_empty());
    assert!(cycles.is_empty(), "{cycles:#?}");
}

#[test]
fn a_cycle_through_a_re_export_is_found() {
    let source = tempfile::Builder::new().prefix("source").tempdir().unwrap();
    for (file, text) in [
        ("lib.rs", "pub use a::{A, Other};"),
        ("a.rs", "use crate::{b::B, c};"),
        ("b.rs", "use crate::A;"),
        ("c.rs", "// crate::a\nmod tests {\n    use crate::a;\n}"),
    ] {
        std::fs::write(source.path().join(file), text).unwrap();
    }
    assert_eq!(Vec::from_iter(cyclic(imports(source.path())).into_keys()), ["a", "b"]);
}
