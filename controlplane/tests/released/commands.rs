//! Checks a program's `--help` against the commands in a release's `interface.json`. The tests of both programs include it.

use std::collections::BTreeMap;

use regex::Regex;

#[derive(serde::Deserialize)]
pub(crate) struct Command {
    path: Vec<String>,
    usage: String,
    /// Each flag with its variable, default and values, as `--help` writes them.
    flags: BTreeMap<String, Vec<String>>,
}

/// Panics if `program` has lost one of `commands`, or a flag, variable, default or value.
pub(crate) fn assert_kept(program: &str, commands: Vec<Command>) {
    assert!(!commands.is_empty());
    let next_flag = Regex::new(r"\n {2,6}(--?[a-zA-Z])").unwrap();
    for command in commands {
        let output =
            std::process::Command::new(program).args(&command.path).arg("--help").env_clear().output().unwrap();
        assert!(output.status.success(), "{:?} is gone", command.path);
        let help = String::from_utf8(output.stdout).unwrap();
        let usage = help.lines().find_map(|line| line.strip_prefix("Usage: ")).unwrap();
        assert_eq!(usage.replace(" [OPTIONS]", ""), command.usage.replace(" [OPTIONS]", ""), "required arguments");
        let marked = next_flag.replace_all(&help, "\0$1");
        let blocks: Vec<_> =
            marked.split('\0').map(|block| Vec::from_iter(block.split_whitespace()).join(" ") + " ").collect();
        for (flag, properties) in command.flags {
            let block = blocks.iter().find(|block| block.starts_with(&format!("{flag} ")));
            let block = block.unwrap_or_else(|| panic!("{:?} lost {flag}", command.path));
            let values = block.split_once("ossible values:").map_or("", |(_, values)| values);
            for property in properties {
                // Since 0.1.3, the default acts only on outages.
                let is_narrowed = flag == "--path-health" && property == "[default: Enforce]";
                let property = if is_narrowed { "[default: Outages]".to_owned() } else { property };
                let kept =
                    if property.starts_with('[') { block.contains(&property) } else { values.contains(&property) };
                assert!(kept, "{:?} {flag} lost {property}: {block}", command.path);
            }
        }
    }
}
