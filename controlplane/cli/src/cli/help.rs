//! The program's own `--help`, which groups the commands by task.

use std::fmt::Write as _;

use clap::Command;
use clap::builder::StyledStr;

const EXAMPLES: &str =
    "  portolan status --context CONTEXT            Check on the control plane of a Kubernetes cluster
  portolan explain checkout.shop --from ZONE   See where a zone's calls to a service go, and why";

const GROUPS: [(&str, &[&str]); 6] = [
    ("inspect", &["status", "explain", "events", "dashboard", "services", "endpoints", "loads", "clients"]),
    ("control traffic", &["policy", "drain", "undrain", "suspend", "resume"]),
    ("test failover", &["what-if", "drill"]),
    ("set up control planes", &["topology", "certs", "crds", "serve", "check"]),
    ("connect clients", &["bootstrap", "inject"]),
    ("use this program", &["version", "completion", "help"]),
];

pub(super) fn grouped(program: Command) -> Command {
    let style = *program.get_styles().get_header();
    let help = Command::new("help").about("Print this message, or the help of a command");
    let mut template = StyledStr::new();
    let _ = write!(template, "{{about}}\n\n{{usage-heading}} {{usage}}\n\n{style}Examples:{style:#}\n{EXAMPLES}\n\n");
    for (task, names) in GROUPS {
        // clap has no groups of commands, so each is rendered as a program of its own.
        let commands = names.iter().map(|name| {
            let about = program.find_subcommand(name).unwrap_or(&help).get_about();
            Command::new(*name).about(about.cloned().unwrap_or_default())
        });
        let group = Command::new(task).max_term_width(120).disable_help_subcommand(true).subcommands(commands);
        let listed = group.help_template("{subcommands}").render_help();
        let _ = writeln!(template, "{style}Commands to {task}:{style:#}\n{}", listed.ansi());
    }
    let _ = write!(template, "{style}Options:{style:#}\n{{options}}");
    program.help_template(template)
}
