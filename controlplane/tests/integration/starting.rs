//! Starting pods, on control planes with the real source, data directory and sockets.

use portolan_federation::disk::MemoryDisk;

use crate::common::{AdsClient, Site};

const OLD: [(&str, &str, bool); 2] = [("e1", "127.0.0.2", true), ("e2", "127.0.1.1", true)];
const STARTING: [(&str, &str, bool); 2] = [("e1", "127.0.0.3", false), ("e1", "127.0.0.4", false)];

fn has(address: &'static str) -> impl Fn(&[String]) -> bool {
    move |lines| lines.iter().any(|line| line.contains(address))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_scale_up_moves_nothing_here_or_elsewhere_or_after_a_restart() {
    let (mut site, disk) = (Site::new().await, MemoryDisk::default());
    site.write("east-a", &OLD);
    let (east, west) = (site.start_on("east-a", &disk).await, site.start("west-a").await);
    let mut near = AdsClient::connect(&east, "e1", "a.shop:8080").await;
    let mut far = AdsClient::connect(&west, "w1", "a.shop:8080").await;
    near.until(has("127.0.0.2")).await;
    far.until(has("127.0.0.2")).await;

    // The new ready pod in the other zone shows that the change has arrived.
    site.write("east-a", &[&OLD[..], &STARTING, &[("e2", "127.0.1.2", true)]].concat());
    let local = ["0 e1/east-a 10000 127.0.0.2", "1 e2/east-a 10000 127.0.1.1 127.0.1.2"];
    assert_eq!(near.until(has("127.0.1.2")).await, local);
    let remote = far.until(has("127.0.1.2")).await;
    assert!(remote.iter().all(|line| line.starts_with("0 ") && !line.contains('!')), "{remote:?}");
    drop((near, far));
    west.stop().await;
    east.stop().await;

    let east = site.start_on("east-a", &disk).await;
    let mut near = AdsClient::connect(&east, "e1", "a.shop:8080").await;
    assert_eq!(near.next().await, local);

    // The old pod is replaced by one more that does not start.
    site.write("east-a", &[&OLD[1..], &STARTING, &[("e1", "127.0.0.5", false)]].concat());
    near.until(|lines| lines[0].starts_with("0 e2/east-a 10000 ")).await;
    east.stop().await;
}
