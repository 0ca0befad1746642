//! `portolan-chaos run`: loads scenarios, prepares what they need, and runs them one after another.

use std::path::{Path, PathBuf};
use std::process::ExitCode;

use anyhow::{Context, anyhow};
use portolan_topology::diagnostic::nearest;
use portolan_topology::document;
use portolan_topology::topology::FullTopology;
use tokio::runtime::Runtime;
use tokio::time::Instant;

use crate::clients::install::install;
use crate::clients::{Kind, cache};
use crate::namespace::Namespace;
use crate::program::{INCONCLUSIVE, USAGE, fail, print_error, seed};
use crate::report::summary::{self, Entry};
use crate::runner::Installed;
use crate::runner::run::{Conclusion, Interrupted, Job, execute};
use crate::scenario::{self, Experiment, builtin};
use crate::terminal::Terminal;

#[derive(Debug, clap::Args)]
pub(crate) struct Arguments {
    /// The names of built-in scenarios, or scenario files.
    #[arg(value_name = "NAME|FILE", required = true)]
    scenarios: Vec<String>,
    /// Use this topology file instead of the scenario's `spec.topology`, and raise the rates if it needs that.
    #[arg(long, value_name = "FILE")]
    topology: Option<PathBuf>,
    /// Keep the processes running after the verdict, until Ctrl-C. Only for a single scenario.
    #[arg(long)]
    keep: bool,
    #[command(flatten)]
    options: Options,
}

// What `run` and `test` share. No doc comment: it would become their help.
#[derive(Debug, clap::Args)]
pub(crate) struct Options {
    /// Use these kinds of client instead of those that the scenario names.
    #[arg(long, value_name = "KIND,…", value_delimiter = ',')]
    pub clients: Vec<Kind>,
    /// Directory for the reports. With several scenarios, each gets a subdirectory. Default: `report/NAME`, or `report`
    /// for several.
    #[arg(long, value_name = "DIR")]
    report: Option<PathBuf>,
    /// Run this `portolan` binary instead of the built-in control plane.
    #[arg(long, value_name = "PATH")]
    portolan: Option<PathBuf>,
    /// The runner is already in its own network namespace.
    #[arg(long, hide = true)]
    pub inside: bool,
}

pub(crate) fn run(arguments: &Arguments) -> ExitCode {
    run_loaded(&arguments.options, arguments.keep, load_all(arguments))
}

/// The exit status is 0 if every scenario passes.
pub(crate) fn run_loaded(
    options: &Options,
    keep: bool,
    loaded: Result<Vec<(Experiment, FullTopology)>, Refusal>,
) -> ExitCode {
    let status = loaded.and_then(|loaded| Ok(run_all(options, keep, loaded)?));
    status.unwrap_or_else(|refusal| fail(&refusal.message, refusal.status))
}

/// Prints a built-in scenario.
pub(crate) fn show(name: &str) -> ExitCode {
    let Some(builtin) = builtin::find(name) else { return fail(&unknown(name, "a name"), USAGE) };
    Terminal::plain().say(&builtin.shown());
    ExitCode::SUCCESS
}

fn unknown(name: &str, expected: &str) -> String {
    let suggestion = nearest(name, builtin::all().map(|builtin| builtin.name));
    let suggestion = suggestion.map(|name| format!("; did you mean `{name}`?")).unwrap_or_default();
    format!("unknown scenario `{name}`; expected {expected} from `portolan-chaos list`{suggestion}")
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

fn run_all(arguments: &Options, keep: bool, loaded: Vec<(Experiment, FullTopology)>) -> anyhow::Result<ExitCode> {
    let terminal = &mut Terminal::new();
    // First, because package registries are unreachable from the namespace.
    let installed = install_all(&loaded, (!arguments.inside).then_some(terminal))?;
    let no_network = (!arguments.inside && loaded.iter().any(|(scenario, _)| scenario.needs_network())).then(|| {
        let given = || std::env::args_os().skip(1);
        let again = given().take(1).chain(["--inside".into()]).chain(given().skip(1));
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
                let (portolan, installed) = (arguments.portolan.clone(), installed.clone());
                run_one(Job { scenario, topology, portolan, keep, report, seed: seed(), installed }, terminal)
            }
        };
        if let Some(error) = result.as_ref().err().filter(|_| !interrupted) {
            print_error(&format!("{error:#}"));
            interrupted = error.is::<Interrupted>();
        }
        let inconclusive = result.as_ref().ok().and_then(|it| it.inconclusive.clone());
        let result = result.map(|it| it.outcomes).map_err(|error| format!("{error:#}"));
        entries.push(Entry { name, page, took: began.elapsed(), result, inconclusive });
        summary::write(&folder, &entries).with_context(|| format!("cannot write to {}", folder.display()))?;
    }
    let (starved, failed): (Vec<_>, Vec<_>) =
        entries.iter().filter(|it| !it.passed()).partition(|it| it.inconclusive.is_some());
    if !single {
        failed.iter().for_each(|entry| terminal.say(&format!("failed: {}{}", entry.name, entry.unmet())));
        starved.iter().for_each(|entry| terminal.say(&format!("inconclusive: {}", entry.name)));
        terminal.say(&format!("index: {}", folder.join("index.html").display()));
        terminal.say(&format!("scenarios: {}", summary::totals(&entries)));
    }
    Ok(match (failed.len(), starved.len()) {
        (0, 0) => ExitCode::SUCCESS,
        (0, _) => ExitCode::from(INCONCLUSIVE),
        _ => ExitCode::FAILURE,
    })
}

/// Runs one scenario on its own runtime, so that no task outlives the scenario.
fn run_one(job: Job, terminal: &mut Terminal) -> anyhow::Result<Conclusion> {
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
pub(crate) struct Refusal {
    message: String,
    status: u8,
}

impl Refusal {
    /// An invalid command line.
    pub(crate) fn usage(message: String) -> Self {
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
        Some(builtin) => (format!("<portolan-chaos show {given}>"), builtin.text.to_owned()),
        None if !Path::new(given).exists() && !given.contains(['/', '.']) => {
            return Err(Refusal::usage(unknown(given, "a file or a name")));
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
                let (name, scenario) = (path.display().to_string(), document::parse_one(&file, &text)?);
                if let Some((error, field)) = path.metadata().err().zip(scenario.text_at(&["spec", "topology"])) {
                    let mut report = scenario.report();
                    report
                        .error(field.span, format!("cannot read {name}: {error}"))
                        .expected("a path relative to this file, or --topology FILE");
                    report.finish()?;
                }
                (name, read(&path)?)
            }
        },
        (None, None) => {
            return Err(Refusal::usage(format!(
                "{file} has no topology; set `spec.topology`, or pass --topology FILE"
            )));
        }
    };
    let (topology, _) = FullTopology::parse(&topology_file, &topology_text)?;
    let scenario = match arguments.topology {
        Some(_) => Experiment::fitted(&file, &text, &topology, &arguments.options.clients)?,
        None => Experiment::parse_for(&file, &text, &topology, &arguments.options.clients)?,
    };
    Ok((scenario, topology))
}

pub(crate) fn read(path: &Path) -> anyhow::Result<String> {
    let bytes = std::fs::read(path).with_context(|| format!("cannot read {}", path.display()))?;
    Ok(document::decode(&path.display().to_string(), &bytes)?.into_owned())
}
