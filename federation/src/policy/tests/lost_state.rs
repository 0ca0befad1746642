//! A member restarts from a damaged or rolled-back volume.

use std::fs;
use std::path::{Path, PathBuf};

use rand::RngExt;
use rand::seq::IndexedRandom;
use tokio::time::sleep;

use super::*;
use crate::disk::DirDisk;

const ONE: &[(&str, bool)] = &[("a", true), ("b", false)];

fn files(folder: &Path) -> Vec<PathBuf> {
    let mut entries: Vec<_> = fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path()).collect();
    entries.sort();
    entries.into_iter().flat_map(|path| if path.is_dir() { files(&path) } else { vec![path] }).collect()
}

fn copy_volume(from: &Path, to: &Path) {
    for file in files(from) {
        let copy = to.join(file.strip_prefix(from).unwrap());
        fs::create_dir_all(copy.parent().unwrap()).unwrap();
        // sled deletes unused blobs in the background.
        let _ = fs::copy(&file, copy);
    }
}

/// Damages a file of the store in `volume`, and describes the damage. `older` is an earlier copy of the volume.
fn damage(volume: &Path, older: &Path, rng: &mut StdRng) -> String {
    let any = files(&volume.join("store")).choose(rng).unwrap().clone();
    let file = if rng.random_bool(0.6) { volume.join("store/db") } else { any };
    let name = file.strip_prefix(volume).unwrap();
    let mut bytes = fs::read(&file).unwrap();
    let used = bytes.iter().rposition(|byte| *byte != 0).map_or(0, |last| last + 1);
    let at = rng.random_range(0..used.max(1));
    let what = match rng.random_range(0..8) {
        _ if used == 0 => "nothing",
        0 => {
            bytes.truncate(at);
            "cut"
        }
        1 => {
            bytes.fill(0);
            "zeroed"
        }
        2 => {
            bytes[at..used.min(at + 512)].fill(0);
            "a sector zeroed"
        }
        3 => {
            bytes = fs::read(older.join(name)).unwrap_or_default();
            "rolled back"
        }
        4 => {
            fs::remove_file(&file).unwrap();
            return format!("{} deleted", name.display());
        }
        _ => {
            bytes[at] ^= 1 << rng.random_range(0..8);
            "a bit flipped"
        }
    };
    fs::write(&file, bytes).unwrap();
    format!("{}: {what} at {at} of {used}", name.display())
}

/// Makes a few writes, some large enough for sled to store them in files of their own.
async fn write_some(node: &Seat, acknowledged: &mut Vec<String>, rng: &mut StdRng) {
    for _ in 0..rng.random_range(1..4) {
        let name = format!("w{}", acknowledged.len());
        let bytes = if rng.random_bool(0.1) { 80_000 } else { 10 };
        revision(&write_at_last(node, large_command(&name, 10, bytes)).await);
        acknowledged.push(format!("Drain/{name}"));
    }
    if rng.random_bool(0.2) {
        compact(node).await;
    }
}

#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Ending {
    Repaired,
    RefusedToStart,
    RefusedToLead,
}

/// One member loses state. After at most the repair that its refusal names, every member has every acknowledged write.
async fn lose_state(clusters: &[(&str, bool)], seed: u64) -> Ending {
    let (mut group, mut rng) = (Group::of(clusters), StdRng::seed_from_u64(seed));
    let folder = tempfile::tempdir().unwrap();
    let [first, older, restarted] = ["first", "older", "restarted"].map(|name| folder.path().join(name));
    // The first voter forms the group, so it is the leader.
    let victim = if rng.random_bool(0.6) { 0 } else { rng.random_range(1..clusters.len()) };
    let (name, last) = (NAMES[victim], clusters.len() - 1);
    let mut nodes = Vec::new();
    for (cluster, _) in clusters {
        nodes.push(if *cluster == name {
            group.start_on(name, &DirDisk::open(&first, name).unwrap()).await.unwrap()
        } else {
            group.start(cluster).await
        });
    }
    joined(&nodes).await;
    let mut acknowledged = Vec::new();
    write_some(&nodes[victim], &mut acknowledged, &mut rng).await;
    copy_volume(&first, &older);
    write_some(&nodes[victim], &mut acknowledged, &mut rng).await;
    has(&nodes[last], acknowledged.last().unwrap()).await;

    group.stop(name).await;
    let fault = if rng.random_bool(0.3) {
        copy_volume(&older, &restarted);
        "the volume rolled back".to_owned()
    } else {
        copy_volume(&first, &restarted);
        damage(&restarted, &older, &mut rng)
    };
    let case = format!("seed {seed}, cluster {name} of {}, {fault}", clusters.len());
    println!("{case}");
    sleep(Duration::from_millis(rng.random_range(0..2_000))).await;
    let disk = DirDisk::open(&restarted, name).unwrap();
    let mut ending = Ending::Repaired;
    nodes[victim] = match group.start_on(name, &disk).await {
        Ok(node) => node,
        Err(error) => {
            assert!(matches!(error, StartError::DamagedVoter { .. }), "{case}: {error}");
            assert!(group.start_on(name, &disk).await.is_err(), "{case}: a second start must be refused too");
            ending = Ending::RefusedToStart;
            fs::rename(restarted.join("store"), folder.path().join("damaged")).unwrap();
            group.start_on(name, &disk).await.unwrap()
        }
    };
    if clusters == ONE && ending == Ending::RefusedToStart {
        nodes[last].recover(None, false).await.unwrap();
    }
    match nodes[victim].write(command("at-once", 10)).await {
        Ok(_) => acknowledged.push("Drain/at-once".to_owned()),
        Err(error) if clusters == ONE && ending == Ending::Repaired => {
            assert!(error.to_string().contains("lost policy writes"), "{case}: {error}");
            ending = Ending::RefusedToLead;
            nodes[last].recover(None, false).await.unwrap();
        }
        Err(_) => {}
    }
    write_at_last(&nodes[victim], command("last", 10)).await;
    for node in &nodes {
        has(node, "Drain/last").await;
        let policy = machine(node);
        let lost: Vec<_> = acknowledged.iter().filter(|key| !policy.set().objects.contains_key(*key)).collect();
        assert!(lost.is_empty(), "{case}: {lost:?} is lost");
        assert!(policy == machine(&nodes[victim]), "{case}: policy has forked");
    }
    for (cluster, _) in clusters {
        group.stop(cluster).await;
    }
    ending
}

async fn endings(clusters: &[(&str, bool)]) -> Vec<Ending> {
    let mut counts = BTreeMap::new();
    for seed in 0..200 {
        *counts.entry(lose_state(clusters, seed).await).or_insert(0) += 1;
    }
    println!("{counts:?}");
    counts.into_keys().collect()
}

#[tokio::test(start_paused = true)]
async fn with_one_voter_random_damage_ends_in_the_right_policy_or_a_named_refusal() {
    assert_eq!(endings(ONE).await, [Ending::Repaired, Ending::RefusedToStart, Ending::RefusedToLead]);
}

#[tokio::test(start_paused = true)]
async fn with_three_voters_random_damage_ends_in_the_right_policy_or_a_named_refusal() {
    assert_eq!(endings(THREE).await, [Ending::Repaired, Ending::RefusedToStart]);
}

async fn roll_back(group: &mut Group, cluster: &str, snapshot: Arc<CrashStore>) -> Seat {
    group.crash(cluster).await;
    group.stores.insert(cluster.to_owned(), snapshot);
    group.start(cluster).await
}

/// The write is on the disks of the victim and of one other voter. The third must not win with the victim's vote.
#[tokio::test(start_paused = true)]
async fn a_rolled_back_voter_does_not_elect_one_that_lacks_an_acknowledged_write() {
    for (seed, victim_leads) in (0..10).flat_map(|seed| [(seed, false), (seed, true)]) {
        let (mut group, mut nodes, leader) = three().await;
        group.seed = 100 * seed;
        let (follower, behind) = ((leader + 1) % 3, (leader + 2) % 3);
        let (victim, holder) = if victim_leads { (leader, follower) } else { (follower, leader) };
        write_at_last(&nodes[behind], command("first", 10)).await;
        let snapshot = group.stores[NAMES[victim]].snapshot();
        group.crash(NAMES[behind]).await;
        group.crash("d").await;
        write_at_last(&nodes[leader], command("acknowledged", 10)).await;
        group.crash(NAMES[holder]).await;

        nodes[victim] = roll_back(&mut group, NAMES[victim], snapshot).await;
        nodes[behind] = group.start(NAMES[behind]).await;
        sleep(Duration::from_secs(2)).await;
        nodes[holder] = group.start(NAMES[holder]).await;
        write_at_last(&nodes[behind], command("last", 10)).await;
        for node in &nodes[..3] {
            has(node, "Drain/last").await;
            assert!(node.set().borrow().objects.contains_key("Drain/acknowledged"), "seed {seed}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_rolled_back_voter_stops_leading_when_a_cluster_with_the_lost_writes_returns() {
    for restarts in 0..3 {
        let mut group = Group::of(ONE);
        let mut nodes = group.start_all().await;
        write_at_last(&nodes[1], command("first", 10)).await;
        let snapshot = group.stores["a"].snapshot();
        // Each restart raises the term that the learner knows.
        for _ in 0..restarts {
            group.crash("a").await;
            write_at_last(&group.start("a").await, command("first", 10)).await;
        }
        for percent in 1..=5 {
            write_at_last(&nodes[1], command("lost", percent)).await;
        }
        let right = machine(&nodes[1]);
        group.wires.cut.lock().insert("b".to_owned());
        nodes[0] = roll_back(&mut group, "a", snapshot).await;
        write_at_last(&nodes[0], command("forked", 10)).await;

        group.wires.cut.lock().clear();
        sleep(Duration::from_secs(20)).await;
        let error = nodes[0].write(command("refused", 10)).await.unwrap_err();
        assert!(error.to_string().contains("lost policy writes"), "{error}");
        assert_eq!(machine(&nodes[1]), right);

        nodes[1].recover(None, false).await.unwrap();
        has(&nodes[0], "Drain/lost").await;
        assert!(nodes[0].replaced_policy().unwrap().unwrap().set().objects.contains_key("Drain/forked"));
        write_at_last(&nodes[0], command("after", 10)).await;
    }
}
