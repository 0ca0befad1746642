//! `portolan-chaos monitoring`: the chart's alert rules and Grafana dashboard, checked with promtool and a real Prometheus.

mod prometheus;
mod scenario;

use std::path::{Path, PathBuf};

use anyhow::{Context, ensure};

use super::checks::{self, Check};
use super::planes::{Lab, PATIENCE, tool};
use crate::runner::portolan::Portolan;
use crate::terminal::Terminal;

const RULES: &str = "deploy/helm/portolan/files/rules.yaml";
const RULE_TESTS: &str = "deploy/helm/rules.test.yaml";
const DASHBOARD: &str = "deploy/helm/portolan/files/dashboard.json";
const RUNBOOK: &str = "docs/monitoring.md";

/// The options of the suite.
#[derive(Debug, Clone, clap::Args)]
pub(crate) struct Arguments {
    /// Run only the checks whose names contain one of these.
    #[arg(value_name = "NAME")]
    names: Vec<String>,
    /// Test this build of the control plane instead of the one in this program.
    #[arg(long, value_name = "PATH")]
    portolan: Option<PathBuf>,
}

/// Runs the suite; returns whether every check passed.
pub(crate) async fn run(arguments: Arguments, seed: u64, terminal: &Terminal) -> anyhow::Result<bool> {
    for command in ["prometheus --version", "promtool --version"] {
        tool(command, &[])
            .await
            .context("this suite needs prometheus and promtool; on Debian, install `prometheus`")?;
    }
    let portolan = Portolan::new(arguments.portolan)?;
    let checks = vec![
        Check::new("rules: pass promtool and their tests, and each has a runbook section", rules),
        Check::lasting("chart: renders the rules and the dashboard only on request", 3 * PATIENCE, chart),
        Check::lasting(
            "scenario: every query has data, and alerts and events show a failover",
            4 * PATIENCE,
            scenario::run,
        ),
    ];
    let lab = |folder| Lab { portolan: portolan.clone(), folder, seed };
    Ok(checks::run(checks::chosen(checks, &arguments.names)?, lab, terminal).await? == 0)
}

/// A path in the clone that this program was built in.
fn repository(path: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..").join(path)
}

fn read(path: &str) -> anyhow::Result<String> {
    std::fs::read_to_string(repository(path)).with_context(|| format!("cannot read {path}"))
}

/// Runs `promtool ARGUMENTS FILE`. It reports failures on either stream.
async fn promtool(arguments: &[&str], file: &Path) -> anyhow::Result<()> {
    let mut command = tokio::process::Command::new("promtool");
    let output = command.args(arguments).arg(file).kill_on_drop(true).output().await?;
    let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    ensure!(output.status.success(), "promtool {} failed:\n{text}", arguments.join(" "));
    Ok(())
}

async fn rules(_: Lab) -> anyhow::Result<()> {
    promtool(&["check", "rules", "--lint-fatal"], &repository(RULES)).await?;
    promtool(&["test", "rules"], &repository(RULE_TESTS)).await?;
    let (rules, tests, runbook) = (read(RULES)?, read(RULE_TESTS)?, read(RUNBOOK)?);
    let mut names = Vec::new();
    for rule in rules.split("- alert: ").skip(1) {
        let name = rule.lines().next().unwrap_or_default();
        let link = format!("runbook_url: {RUNBOOK}#{}\n", name.to_lowercase());
        ensure!(rule.contains(&link), "{name} lacks `{}`", link.trim());
        ensure!(tests.contains(&format!("alertname=\"{name}\"")), "{RULE_TESTS} does not test {name}");
        names.push(name);
    }
    let sections: Vec<_> = runbook.lines().filter_map(|line| line.strip_prefix("### ")).collect();
    ensure!(!names.is_empty() && names == sections, "the alerts are {names:?}, but {RUNBOOK} explains {sections:?}");
    Ok(())
}

async fn chart(lab: Lab) -> anyhow::Result<()> {
    let tools = tool("bash", &[&repository("chaos-tests/apiserver/kubectl-helm.sh")]).await?;
    let render = async |arguments: &str| {
        let mut helm = tokio::process::Command::new(Path::new(tools.trim()).join("helm"));
        let least = "template p helm/portolan -f helm/golden/least.values.yaml --set-file topology.content=examples/topology.yaml";
        helm.current_dir(repository("deploy"))
            .args(least.split(' '))
            .arg("--set=injection.enabled=false")
            .args(arguments.split_whitespace());
        let output = helm.kill_on_drop(true).output().await.context("cannot run helm")?;
        ensure!(output.status.success(), "helm {arguments} failed: {}", String::from_utf8_lossy(&output.stderr));
        Ok(String::from_utf8(output.stdout)?)
    };
    // `helm upgrade --reuse-values` from 0.1.0 has neither key.
    for arguments in ["", "--set prometheusRule=null,grafanaDashboard=null"] {
        let rendered = render(arguments).await?;
        ensure!(!rendered.contains("PrometheusRule") && !rendered.contains("grafana"), "rendered with `{arguments}`");
    }

    let url = "https://docs.example.com/monitoring";
    let set = format!("prometheusRule.enabled=true,prometheusRule.labels.release=p,prometheusRule.runbookUrl={url}");
    let rule = render(&format!("-s templates/prometheusrule.yaml --set {set}")).await?;
    let (head, spec) = block(&rule, "spec:\n", 2)?;
    ensure!(head.contains("kind: PrometheusRule\n") && head.contains("    release: p\n"), "unexpected head:\n{head}");
    ensure!(spec == read(RULES)?.replace(RUNBOOK, url), "the PrometheusRule differs from {RULES}:\n{spec}");
    let file = lab.folder.join("rules.yaml");
    std::fs::write(&file, spec)?;
    promtool(&["check", "rules"], &file).await?;

    let set = "grafanaDashboard.enabled=true,grafanaDashboard.namespace=monitoring";
    let map = render(&format!("-s templates/grafana-dashboard.yaml --set {set}")).await?;
    let (head, dashboard) = block(&map, "portolan.json: |\n", 4)?;
    let is_found = head.contains("    grafana_dashboard: \"1\"\n") && head.contains("  namespace: monitoring\n");
    ensure!(is_found, "the sidecar would not find the ConfigMap:\n{head}");
    ensure!(dashboard == read(DASHBOARD)?, "the ConfigMap differs from {DASHBOARD}");
    Ok(())
}

/// The text before `key`, and the block after it without its indentation.
fn block<'a>(text: &'a str, key: &str, indentation: usize) -> anyhow::Result<(&'a str, String)> {
    let (head, block) = text.split_once(key).with_context(|| format!("no `{}` in:\n{text}", key.trim()))?;
    Ok((head, block.lines().filter_map(|line| line.get(indentation..)).flat_map(|line| [line, "\n"]).collect()))
}
