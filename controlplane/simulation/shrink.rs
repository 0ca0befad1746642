//! Shortens a failing history. Pure.

use crate::history::History;

/// Removes steps in ever smaller chunks, and then replicas and networks, for as long as the history still `fails`.
pub fn shrink(mut history: History, mut fails: impl FnMut(&History) -> bool) -> History {
    let mut chunk = history.steps.len();
    while chunk > 1 {
        chunk = chunk.div_ceil(2);
        // From the end, because a step more often depends on earlier ones than on later ones.
        let mut end = history.steps.len();
        while end > 0 {
            let (mut shorter, start) = (history.clone(), end.saturating_sub(chunk));
            shorter.steps.drain(start..end);
            if fails(&shorter) {
                history = shorter;
            }
            end = start;
        }
    }
    for index in 0..history.clusters.len() {
        let mut smaller = history.clone();
        smaller.clusters[index].replicas = 1;
        if smaller != history && fails(&smaller) {
            history = smaller;
        }
    }
    let mut smaller = history.clone();
    smaller.clusters.iter_mut().for_each(|cluster| (cluster.network, cluster.hand_written) = (0, false));
    if smaller != history && fails(&smaller) { smaller } else { history }
}
