//! `portolan-chaos run`: loads scenarios, prepares what they need, and runs them one after another.

use std::path::{Path, PathBuf};
use std::process::ExitCode;

use anyhow::{Context, anyhow};
use portolan_topology::diagnostic::nearest;
use portolan_topology::topology::FullTopology;
use tokio::runtime::Runtime;
use tokio::time::Instant;

use crate::clients::install::install;
use crate::clients::{Kind, cache};
use crate::namespace::Namespace;
use crate::program::{USAGE, fail, print_error, seed};
use crate::report::summary::{self, Entry};
use crate::runner::Installed;
use crate::runner::run::{Interrupted, Job, execute};
use crate::scenario::{self, Experiment, builtin};
use crate::terminal::Terminal;
use crate::verdict::Outcome;

#[derive(Debug, clap::Args)]
pub(crate) struct Arguments {
    /// The names of built-in scenarios, or scenario files.
    #[arg(value_name = "NAME|FILE", required = true)]
    scenarios: Vec<String>,
    /// Use this topology file instead of the scenario's `spec.topology`.
    #[arg(long, value_name = "FILE")]
    topology: Option<PathBuf>,
    /// Use these kinds of client instead of those that the scenario names.
    #[arg(long, value_name = "KIND,…", value_delimiter = ',')]
    clients: Vec<Kind>,
    /// Directory for the reports. With several scenarios, each gets a subdirectory. Default: `report/NAME`, or `report`
    /// for several.
    #[arg(long, value_name = "DIR")]
    report: Option<PathBuf>,
    /// Run this `portolan` binary instead of the built-in control plane.
    #[arg(long, value_name = "PATH")]
    portolan: Option<PathBuf>,
    /// Keep the processes running after the verdict, until Ctrl-C. Only for a single scenario.
    #[arg(long)]
    keep: bool,
    /// The runner is already in its own network namespace.
    #[arg(long, hide = true)]
    inside: bool,
}

/// The exit status is 0 if every scenario passes.
pub(crate) fn run(arguments: &Arguments) -> ExitCode {
    match load_all(arguments).and_then(|loaded| Ok(run_all(arguments, loaded)?)) {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(refusal) => fail(&refusal.message, refusal.status),
    }
}

fn load_all(arguments: &Arguments) -> Result<Vec<(Experiment, FullTopology)>, Refusal> {
    if arguments.keep && arguments.scenarios.len() > 1 {
        return Err(Refusal::usage("--keep needs a single scenario".to_owned()));
    }
    let mut loaded: Vec<(Experiment, FullTopology)> = Vec::new();
    for given in &arguments.scenarios {
        let (scenario, topology) = load(given, arguments)?;
        if loaded.iter().any(|(other, _)| other.name == scenario.name) {
            let name = scenario.name;
            return Err(Refusal::usage(format!(
                "two scenarios are named `{name}`; their reports need different names"
            )));
        }
        loaded.push((scenario, topology));
    }
    Ok(loaded)
}

fn run_all(arguments: &Arguments, loaded: Vec<(Experiment, FullTopology)>) -> anyhow::Result<bool> {
    let terminal = &mut Terminal::new();
    // First, because package registries are unreachable from the namespace.
    let installed = install_all(&loaded, (!arguments.inside).then_some(terminal))?;
    let no_network = (!arguments.inside && loaded.iter().any(|(scenario, _)| scenario.needs_network())).then(|| {
        let again = ["run".into(), "--inside".into()].into_iter().chain(std::env::args_os().skip(2));
        Namespace::unprivileged("true").map_or_else(|error| error, |namespace| namespace.enter(again))
    });
    let single = loaded.len() == 1;
    let default = if single { Path::new("report").join(&loaded[0].0.name) } else { "report".into() };
    let folder = arguments.report.clone().unwrap_or(default);
    let mut entries = Vec::new();
    let mut interrupted = false;
    for (scenario, topology) in loaded {
        let (name, began) = (scenario.name.clone(), Instant::now());
        let (report, page) = match single {
            true => (folder.clone(), "report.html".to_owned()),
            false => (folder.join(&name), format!("{name}/report.html")),
        };
        let result = match no_network.as_ref().filter(|_| scenario.needs_network()) {
            _ if interrupted => Err(Interrupted.into()),
            Some(error) => Err(anyhow!("cannot stage the network of {name}: {error:#}")),
            None => {
                let (portolan, keep, installed) = (arguments.portolan.clone(), arguments.keep, installed.clone());
                run_one(Job { scenario, topology, portolan, keep, report, seed: seed(), installed }, terminal)
            }
        };
        if let Some(error) = result.as_ref().err().filter(|_| !interrupted) {
            print_error(&format!("{error:#}"));
            interrupted = error.is::<Interrupted>();
        }
        entries.push(Entry { name, page, took: began.elapsed(), result: result.map_err(|error| format!("{error:#}")) });
        summary::write(&folder, &entries).with_context(|| format!("cannot write to {}", folder.display()))?;
    }
    let failed: Vec<&str> = entries.iter().filter(|entry| !entry.passed()).map(|entry| entry.name.as_str()).collect();
    if !single {
        failed.iter().for_each(|name| terminal.say(&format!("failed: {name}")));
        terminal.say(&format!("index: {}", folder.join("index.html").display()));
        terminal.say(&format!("scenarios: {} passed, {} failed", entries.len() - failed.len(), failed.len()));
    }
    Ok(failed.is_empty())
}

/// Runs one scenario on its own runtime, so that no task outlives the scenario.
fn run_one(job: Job, terminal: &mut Terminal) -> anyhow::Result<Vec<Outcome>> {
    Runtime::new().context("cannot start the async runtime")?.block_on(execute(job, terminal))
}

fn install_all(loaded: &[(Experiment, FullTopology)], terminal: Option<&Terminal>) -> anyhow::Result<Installed> {
    let mut installed = Installed::new();
    let gateways = loaded.iter().any(|(scenario, _)| scenario.has_gateways()).then_some(Kind::Envoy);
    for kind in loaded.iter().flat_map(|(scenario, _)| scenario.kinds()).chain(gateways) {
        let Some(recipe) = kind.recipe().filter(|_| !installed.contains_key(&kind)) else { continue };
        let cache = cache().ok().context("cannot choose a directory for the clients: set XDG_CACHE_HOME or HOME")?;
        terminal.inspect(|terminal| terminal.say(&format!("preparing {} in {}", recipe.name, cache.display())));
        let folder = Runtime::new()?.block_on(install(recipe, &cache));
        installed.insert(
            kind,
            folder.with_context(|| format!("cannot install {kind}; `--clients rust` needs no other client"))?,
        );
    }
    Ok(installed)
}

/// Why nothing was run.
struct Refusal {
    message: String,
    status: u8,
}

impl Refusal {
    /// An invalid command line.
    fn usage(message: String) -> Self {
        Self { message, status: USAGE }
    }
}

impl From<anyhow::Error> for Refusal {
    fn from(error: anyhow::Error) -> Self {
        Self { message: format!("{error:#}"), status: 1 }
    }
}

impl From<portolan_topology::diagnostic::Diagnostics> for Refusal {
    fn from(refused: portolan_topology::diagnostic::Diagnostics) -> Self {
        Self { message: refused.to_string(), status: 1 }
    }
}

fn load(given: &str, arguments: &Arguments) -> Result<(Experiment, FullTopology), Refusal> {
    let (file, text) = match builtin::find(given) {
        Some(builtin) => (builtin.file(), builtin.text.to_owned()),
        None if !Path::new(given).exists() && !given.contains(['/', '.']) => {
            let suggestion = nearest(given, builtin::all().map(|builtin| builtin.name));
            let suggestion = suggestion.map(|name| format!("; did you mean `{name}`?")).unwrap_or_default();
            return Err(Refusal::usage(format!(
                "unknown scenario `{given}`; expected a file or a name from `portolan-chaos list`{suggestion}"
            )));
        }
        None => (given.to_owned(), read(Path::new(given))?),
    };
    let own = scenario::topology_path(&file, &text)?;
    let (topology_file, topology_text) = match (&arguments.topology, own) {
        (Some(other), _) => (other.display().to_string(), read(other)?),
        (None, Some(own)) => match builtin::find(given).map(builtin::Builtin::topology) {
            Some((file, text)) => (file.to_owned(), text.to_owned()),
            None => {
                let path = Path::new(&file).parent().unwrap_or(Path::new("")).join(own);
                (path.display().to_string(), read(&path)?)
            }
        },
        (None, None) => {
            return Err(Refusal::usage(format!(
                "{file} has no topology; set `spec.topology`, or pass --topology FILE"
            )));
        }
    };
    let (topology, _) = FullTopology::parse(&topology_file, &topology_text)?;
    let scenario = Experiment::parse_for(&file, &text, &topology, &arguments.clients)?;
    Ok((scenario, topology))
}

fn read(path: &Path) -> anyhow::Result<String> {
    let bytes = std::fs::read(path).with_context(|| format!("cannot read {}", path.display()))?;
    Ok(portolan_topology::document::decode(&path.display().to_string(), &bytes)?.into_owned())
}
