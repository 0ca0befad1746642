//! Tests what is served for an invalid gateway, with and without an earlier valid plan.

use parking_lot::Mutex;
use portolan_core::fixtures::{FakeCatalog, place};
use portolan_kube::fixtures::{GATEWAY, objects, snapshot, usable};

use super::*;
use crate::resources::gateway::book::GatewayWatcher;
use crate::resources::{Kind, Lookup};

const REFUSED: &str = "  infrastructure: {}\n";
const SECRET: &str = "---
{apiVersion: v1, kind: Secret, type: kubernetes.io/tls, metadata: {name: c, namespace: vault}, stringData: {tls.crt: chain, tls.key: key}}
";
const GRANT: &str = "---
apiVersion: gateway.networking.k8s.io/v1beta1
kind: ReferenceGrant
metadata: {name: g, namespace: vault}
spec: {from: [{group: gateway.networking.k8s.io, kind: Gateway, namespace: shop}], to: [{kind: Secret}]}
";

fn https() -> String {
    GATEWAY.replace("protocol: HTTP}", "protocol: HTTPS, tls: {certificateRefs: [{name: c, namespace: vault}]}}")
}

/// Records the number of listeners in each update.
#[derive(Default)]
struct Heard(Mutex<Vec<usize>>);

impl GatewayWatcher for Heard {
    fn gateway_changed(&self, resources: Arc<GatewayResources>) {
        self.0.lock().push(resources.members(Kind::Lds).len());
    }
}

/// A control plane that has just started.
#[derive(Default)]
struct Plane {
    stage: Stage,
    book: Arc<GatewayBook>,
}

impl Plane {
    /// Plans `text` and returns the resources that a newly connected Envoy gets.
    fn serves(&mut self, text: &str) -> Option<Arc<GatewayResources>> {
        let planned = self.stage.plan(&snapshot(text), &FakeCatalog::default(), &place("a"));
        self.book.replace(self.stage.serve(planned, &snapshot(text)));
        let watcher: Arc<dyn GatewayWatcher> = Arc::new(Heard::default());
        self.book.watch(&ObjectName::new("shop", "edge"), &watcher).0
    }
}

#[tokio::test]
async fn nothing_is_sent_for_a_rejected_gateway_that_was_never_served() {
    for refused in [format!("{GATEWAY}{REFUSED}"), GATEWAY.replace("protocol: HTTP", "protocol: HTPP")] {
        for (then, listeners) in [(GATEWAY, 1), (SECRET, 0)] {
            let (mut plane, heard) = (Plane::default(), Arc::new(Heard::default()));
            let watcher: Arc<dyn GatewayWatcher> = heard.clone();
            let _watch = plane.book.watch(&ObjectName::new("shop", "edge"), &watcher);
            assert_eq!(plane.serves(&refused), None);
            plane.serves(then);
            assert_eq!(*heard.0.lock(), [listeners], "once it is mended or gone");
        }
    }
}

#[tokio::test]
async fn a_certificate_that_was_never_good_leaves_an_envoy_its_own() {
    let served = Plane::default().serves(&format!("{}{SECRET}{GRANT}", https())).unwrap();
    assert_eq!(served.members(Kind::Lds).len(), 1);
    assert_eq!(served.lookup(Kind::Sds, &"vault/c".into()), Lookup::Unknown);
}

#[tokio::test]
async fn a_key_goes_with_its_secret_or_its_grant() {
    let gateway = https();
    for (fault, left) in [("", SECRET), ("", GRANT), (REFUSED, SECRET), (REFUSED, GRANT)] {
        let mut plane = Plane::default();
        plane.stage.certificates = usable(&objects(SECRET));
        let before = plane.serves(&format!("{gateway}{SECRET}{GRANT}")).unwrap();
        assert!(matches!(before.lookup(Kind::Sds, &"vault/c".into()), Lookup::Present(_)));
        assert_eq!(plane.serves(&format!("{gateway}{fault}{SECRET}{GRANT}")), Some(before));
        let after = plane.serves(&format!("{gateway}{fault}{left}")).unwrap();
        assert_eq!(*after, GatewayResources::default(), "{fault}{left}");
    }
}
