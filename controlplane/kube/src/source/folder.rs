//! Tracks the effective content of a folder of manifests. Pure; the caller supplies the listings.
//!
//! A file that does not parse keeps its last valid content. Deleting a file removes its objects. If the folder cannot
//! be listed, nothing changes.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use portolan_core::catalog::details::Details;
use portolan_core::catalog::exports::{Exports, LABEL, opts_out};
use portolan_core::gateway::snapshot::Snapshot;
use portolan_federation::addressing::ServiceAddressing;
use portolan_topology::changes::{Selection, put};
use portolan_topology::document;
use portolan_topology::names::ServiceId;
use portolan_topology::service::LocalServices;
use xxhash_rust::xxh3::xxh3_64;

use super::SourceStatus;
use super::manifest::{self, Joined, Manifest};
use super::objects::Surroundings;

/// The result of one listing: each file's name, once, and its content.
pub(super) type Listing<'a> = Box<dyn Iterator<Item = (String, Content)> + 'a>;

/// The services whose EndpointSlices have changed, each with one of the changed files.
type ChangedSlices = BTreeMap<ServiceId, String>;

/// A file's content.
#[derive(Debug)]
pub(super) enum Content {
    /// Unchanged since the last read.
    Same,
    /// The bytes that were read.
    Bytes(Vec<u8>),
    /// The read failed with this error.
    Unreadable(String),
}

#[derive(Debug, Default)]
struct File {
    /// Whether the file is in the listing that is being applied.
    listed: bool,
    /// The hash of the last content read, whether valid or not.
    seen: Option<u64>,
    good: Option<Manifest>,
    /// Whether it has had content, in this process or an earlier one.
    was_filled: bool,
    error: Option<Box<str>>,
    warnings: Box<[String]>,
}

/// The effective state of a folder's files.
#[derive(Debug)]
pub(super) struct Folder {
    /// The folder as the operator gave it.
    name: String,
    /// Boxed, because about half of the slots in a growing B-tree are unused.
    files: BTreeMap<Box<str>, Box<File>>,
    listed: bool,
    /// Why the folder cannot be listed now.
    error: Option<String>,
    /// Warnings by file, such as for objects that are defined in several files.
    repeated: Vec<(String, String)>,
    /// The files with an error or a warning.
    noted: BTreeSet<Box<str>>,
    /// The files of each service that has objects in several.
    spread: BTreeMap<ServiceId, Vec<String>>,
    around: Surroundings,
    services: Arc<LocalServices>,
    changed: Selection<ServiceId>,
    gateways: Arc<Snapshot>,
    details: Arc<Details>,
    exports: Arc<Exports>,
    /// See [`Folder::take_addressing`].
    addressing: BTreeMap<ServiceId, ServiceAddressing>,
    /// The files that had content before a restart, until the first listing.
    filled_before: BTreeSet<u64>,
    /// Whether [`Folder::take_filled`] may have changed.
    filled_changed: bool,
}

impl Folder {
    pub(super) fn new(name: String) -> Self {
        Self {
            name,
            files: BTreeMap::new(),
            listed: false,
            error: None,
            repeated: Vec::new(),
            noted: BTreeSet::new(),
            spread: BTreeMap::new(),
            around: Surroundings::default(),
            services: Arc::default(),
            changed: Selection::default(),
            gateways: Arc::default(),
            details: Arc::default(),
            exports: Arc::default(),
            addressing: BTreeMap::new(),
            filled_before: BTreeSet::new(),
            filled_changed: false,
        }
    }

    /// Continues from an earlier process's [`Folder::take_filled`].
    pub(super) fn after_restart(self, filled_before: BTreeSet<u64>) -> Self {
        Self { filled_before, ..self }
    }

    /// The hashed names of the files that have had content, if they may have changed since the last call.
    pub(super) fn take_filled(&mut self) -> Option<BTreeSet<u64>> {
        let filled = self.files.iter().filter(|(_, file)| file.was_filled).map(|(name, _)| xxh3_64(name.as_bytes()));
        std::mem::take(&mut self.filled_changed).then(|| filled.collect())
    }

    /// Applies a listing of all files. Returns the new errors, for the log.
    pub(super) fn take(&mut self, listing: Result<Listing<'_>, String>) -> Vec<String> {
        let listing = match listing {
            Ok(listing) => listing,
            Err(error) => {
                let news = self.error.as_ref() != Some(&error);
                self.error = Some(error.clone());
                return if news { vec![error] } else { Vec::new() };
            }
        };
        self.error = None;
        self.listed = true;
        self.files.values_mut().for_each(|file| file.listed = false);
        let (mut changed, rejected) = self.look(listing);
        self.filled_before.clear();
        if self.files.extract_if(.., |_, file| !file.listed).count() > 0 {
            self.noted.retain(|name| self.files.contains_key(name));
            changed = None;
        }
        self.rejoin(changed);
        rejected
    }

    /// Like [`Folder::take`], for some of the files.
    pub(super) fn take_some(&mut self, files: Listing<'_>) -> Vec<String> {
        let (changed, rejected) = self.look(files);
        self.rejoin(changed);
        rejected
    }

    fn look(&mut self, files: Listing<'_>) -> (Option<ChangedSlices>, Vec<String>) {
        let (mut changed, mut rejected) = (Some(ChangedSlices::new()), Vec::new());
        for (name, content) in files {
            let file = self.files.entry(name.as_str().into()).or_default();
            file.listed = true;
            if matches!(content, Content::Same) {
                continue;
            }
            file.was_filled |= self.filled_before.contains(&xxh3_64(name.as_bytes()));
            let error_before = file.error.clone();
            match (file.look(&format!("{}/{name}", self.name), content), &mut changed) {
                (Some(services), Some(changed)) => changed.extend(services.into_iter().map(|id| (id, name.clone()))),
                _ => changed = None,
            }
            if file.error != error_before {
                rejected.extend(file.error.clone().map(String::from));
            }
            self.noted.remove(name.as_str());
            self.noted.extend((file.error.is_some() || !file.warnings.is_empty()).then(|| name.into()));
        }
        (changed, rejected)
    }

    /// Rebuilds the services whose slices have `changed`, or all services if it is `None`.
    fn rejoin(&mut self, changed: Option<ChangedSlices>) {
        let is_simple =
            |changed: &ChangedSlices| self.services.synced && (changed.is_empty() || self.repeated.is_empty());
        let Some(changed) = changed.filter(is_simple) else { return self.rejoin_all() };
        for (id, file) in changed {
            let names = self.spread.get(&id).map_or(std::slice::from_ref(&file), Vec::as_slice);
            let manifests: Vec<_> =
                names.iter().filter_map(|name| self.files.get(name.as_str())?.good.as_ref()).collect();
            let Some((service, details, addressing)) = manifest::rejoin(&id, &manifests, &self.around) else {
                continue;
            };
            self.addressing.insert(id.clone(), addressing);
            if details.as_ref() != self.details.services.get(&id).map(Arc::as_ref) {
                put(&mut Arc::make_mut(&mut self.details).services, id.clone(), details.map(Arc::new));
            }
            if service.as_ref() != self.services.services.get(&id).map(Arc::as_ref) {
                put(&mut Arc::make_mut(&mut self.services).services, id.clone(), service.map(Arc::new));
                self.changed.insert(id);
            }
        }
    }

    fn rejoin_all(&mut self) {
        self.filled_changed = true;
        let good = || self.files.iter().filter_map(|(name, file)| Some((&**name, file.good.as_ref()?)));
        let Joined { services, details, addressing, repeated, around } =
            manifest::join_all(good(), &self.services.services);
        let deleted = self.services.services.keys().filter(|id| !services.contains_key(*id));
        self.addressing.extend(deleted.map(|id| (id.clone(), ServiceAddressing::default())).chain(addressing));
        let mut mentions: Vec<_> =
            good().flat_map(|(name, it)| it.mentions().into_iter().map(move |id| (id, name))).collect();
        mentions.sort_unstable();
        let spread = mentions.chunk_by(|a, b| a.0 == b.0).filter(|files| files.len() > 1);
        self.spread = spread
            .map(|files| (files[0].0.clone(), files.iter().map(|(_, name)| (*name).to_owned()).collect()))
            .collect();
        (self.repeated, self.around) = (repeated, around);
        // A file that has never parsed may define any service, so the source is not synced until it parses.
        let synced = self.services.synced || (self.listed && self.files.values().all(|file| file.good.is_some()));
        self.details = Arc::new(Details { synced, services: details });
        let (gateways, repeated) = manifest::gateway::snapshot(good(), &services, synced);
        (self.services, self.changed) = (Arc::new(LocalServices { synced, services }), Selection::all());
        self.repeated.extend(repeated);
        let private = gateways.namespaces.iter().filter(|(_, labels)| labels.get(LABEL).is_some_and(|it| opts_out(it)));
        let namespaces = private.map(|(name, _)| (name.clone(), false)).collect();
        self.exports = Arc::new(Exports { namespaces, ..Exports::everything() });
        if *self.gateways != gateways {
            self.gateways = Arc::new(gateways);
        }
    }

    pub(super) fn services(&self) -> Arc<LocalServices> {
        self.services.clone()
    }

    /// The services that may have changed since the last call.
    pub(super) fn take_changed(&mut self) -> Selection<ServiceId> {
        std::mem::take(&mut self.changed)
    }

    /// The addressing of the services that were joined or deleted since the last call.
    pub(super) fn take_addressing(&mut self) -> BTreeMap<ServiceId, ServiceAddressing> {
        std::mem::take(&mut self.addressing)
    }

    pub(super) fn exports(&self) -> Arc<Exports> {
        self.exports.clone()
    }

    pub(super) fn gateways(&self) -> Arc<Snapshot> {
        self.gateways.clone()
    }

    pub(super) fn details(&self) -> Arc<Details> {
        self.details.clone()
    }

    pub(super) fn status(&self) -> SourceStatus {
        let path = |name: &str| format!("{}/{name}", self.name);
        let noted = || self.noted.iter().filter_map(|name| self.files.get_key_value(name));
        let mut errors: BTreeMap<_, _> =
            noted().filter_map(|(name, file)| Some((path(name), file.error.clone()?.into()))).collect();
        errors.extend(self.error.clone().map(|error| (self.name.clone(), error)));
        let mut warnings: BTreeMap<String, Vec<String>> = BTreeMap::new();
        let of_files = noted().flat_map(|(name, file)| file.warnings.iter().map(move |text| (&**name, text)));
        let repeated = self.repeated.iter().map(|(name, text)| (&**name, text));
        for (name, text) in of_files.chain(repeated) {
            warnings.entry(path(name)).or_default().push(text.clone());
        }
        let warnings = warnings.into_iter().map(|(file, texts)| (file, texts.join("\n"))).collect();
        SourceStatus {
            source: format!("files:{}", self.name),
            synced: self.services.synced,
            silent_since: None,
            errors,
            warnings,
        }
    }
}

impl File {
    /// Applies the file's content. Returns the services whose slices have changed, or `None` if anything else has.
    fn look(&mut self, path: &str, content: Content) -> Option<Vec<ServiceId>> {
        let unchanged = Some(Vec::new());
        let bytes = match content {
            Content::Same => return unchanged,
            Content::Bytes(bytes) => bytes,
            Content::Unreadable(error) => {
                self.seen = None;
                self.error = Some(error.into());
                return unchanged;
            }
        };
        let hash = xxh3_64(&bytes);
        if self.seen == Some(hash) {
            return unchanged;
        }
        self.seen = Some(hash);
        match read(path, &bytes, &mut self.was_filled) {
            Ok((manifest, warnings)) => {
                self.error = None;
                let changed = self.good.as_ref().and_then(|before| before.changed_slices(&manifest));
                self.warnings = warnings;
                self.good = Some(manifest);
                changed
            }
            Err(error) => {
                self.error = Some(error.into());
                unchanged
            }
        }
    }
}

fn read(path: &str, bytes: &[u8], was_filled: &mut bool) -> Result<(Manifest, Box<[String]>), String> {
    let text = document::decode(path, bytes).map_err(|error| error.to_string())?;
    // An in-place rewrite truncates the file first.
    if *was_filled && text.trim().is_empty() {
        return Err(format!("{path}: the file is empty; delete the file to remove its objects"));
    }
    let (manifest, warnings) = manifest::parse(path, &text).map_err(|rejected| rejected.to_string())?;
    *was_filled = !text.trim().is_empty();
    Ok((manifest, warnings.iter().map(ToString::to_string).collect()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn listing(files: &[(&str, &str)]) -> Result<Listing<'static>, String> {
        let read = |(name, text): &(&str, &str)| ((*name).to_owned(), Content::Bytes(text.as_bytes().to_vec()));
        let files: Vec<_> = files.iter().map(read).collect();
        Ok(Box::new(files.into_iter()))
    }

    fn service(name: &str) -> String {
        format!(
            "{{apiVersion: v1, kind: Service, metadata: {{name: {name}, namespace: shop}}, spec: {{ports: [{{port: 80}}]}}}}"
        )
    }

    fn names(folder: &Folder) -> Vec<String> {
        folder.services().services.keys().map(ToString::to_string).collect()
    }

    #[test]
    fn a_file_that_does_not_parse_keeps_its_last_good_content() {
        let mut folder = Folder::new("m".into());
        folder.take(listing(&[("a.yaml", &service("a")), ("b.yaml", &service("b"))]));
        assert!(folder.services().synced);
        for broken in ["kind: [", "", "kind: Service", "\u{0}"] {
            let rejected = folder.take(listing(&[("a.yaml", broken), ("b.yaml", &service("c"))]));
            assert_eq!(rejected.len(), 1, "{broken:?}");
            assert_eq!(names(&folder), ["a.shop", "c.shop"]);
            assert!(folder.status().errors["m/a.yaml"].starts_with("m/a.yaml"), "{broken:?}");
            // The error is logged once, and stays in the status until it is fixed.
            assert_eq!(folder.take(listing(&[("a.yaml", broken), ("b.yaml", &service("c"))])), Vec::<String>::new());
            assert_eq!(folder.status().errors.len(), 1);
            folder.take(listing(&[("a.yaml", &service("a")), ("b.yaml", &service("b"))]));
            assert_eq!(folder.status().errors.len(), 0);
        }
        folder.take(listing(&[("b.yaml", &service("b"))]));
        assert_eq!(names(&folder), ["b.shop"]);
    }

    #[test]
    fn after_a_restart_only_a_file_that_had_content_may_not_be_empty() {
        let restart = |folder: &mut Folder| Folder::new("m".into()).after_restart(folder.take_filled().unwrap());
        let mut folder = Folder::new("m".into());
        folder.take(listing(&[("a.yaml", &service("a")), ("unused.yaml", "")]));
        for _ in 0..2 {
            folder = restart(&mut folder);
            let rejected = folder.take(listing(&[("a.yaml", ""), ("new.yaml", ""), ("unused.yaml", "")]));
            assert_eq!(rejected, ["m/a.yaml: the file is empty; delete the file to remove its objects"]);
            assert!(!folder.services().synced);
        }
        folder.take(listing(&[]));
        folder = restart(&mut folder);
        folder.take(listing(&[("a.yaml", "")]));
        assert!(folder.services().synced);
    }

    #[test]
    fn a_folder_that_cannot_be_listed_changes_nothing() {
        let mut folder = Folder::new("m".into());
        folder.take(listing(&[("a.yaml", &service("a"))]));
        assert_eq!(folder.take(Err("m: gone".into())), ["m: gone"]);
        assert_eq!(names(&folder), ["a.shop"]);
        assert_eq!(folder.status().errors["m"], "m: gone");
        let unreadable = [("a.yaml".to_owned(), Content::Unreadable("m/a.yaml: not allowed".to_owned()))];
        folder.take(Ok(Box::new(unreadable.into_iter())));
        assert_eq!(names(&folder), ["a.shop"]);
        assert_eq!(folder.status().errors["m/a.yaml"], "m/a.yaml: not allowed");
    }

    #[test]
    fn a_file_that_never_parsed_leaves_the_source_unsynced() {
        let mut folder = Folder::new("m".into());
        folder.take(listing(&[("a.yaml", "kind: ["), ("b.yaml", &service("b"))]));
        assert!(!folder.services().synced);
        assert_eq!(names(&folder), ["b.shop"]);
        folder.take(listing(&[("a.yaml", &service("a")), ("b.yaml", &service("b"))]));
        assert!(folder.services().synced);
        folder.take(listing(&[("a.yaml", &service("a")), ("c.yaml", "kind: [")]));
        assert!(folder.services().synced, "once synced it stays so");
    }

    #[test]
    fn an_object_in_two_files_counts_once_and_is_reported() {
        let mut folder = Folder::new("m".into());
        folder.take(listing(&[("a.yaml", &service("a")), ("b.yaml", &service("a"))]));
        assert_eq!(names(&folder), ["a.shop"]);
        assert_eq!(folder.status().warnings["m/b.yaml"], "duplicate Service shop/a; the one in a.yaml is used");
    }

    #[test]
    fn services_that_did_not_change_keep_their_allocation() {
        let mut folder = Folder::new("m".into());
        folder.take(listing(&[("a.yaml", &service("a")), ("b.yaml", &service("b"))]));
        let before = folder.services();
        folder.take(listing(&[("a.yaml", &service("a")), ("b.yaml", &service("c"))]));
        let after = folder.services();
        let a: ServiceId = "a.shop".parse().unwrap();
        assert!(Arc::ptr_eq(&before.services[&a], &after.services[&a]));
    }

    #[test]
    fn a_changed_slice_joins_only_its_service_and_gives_what_a_fresh_folder_gives() {
        let slice = |name: &str, of: &str, host: u8| {
            format!(
                "{{apiVersion: discovery.k8s.io/v1, kind: EndpointSlice, addressType: IPv4, ports: [{{port: 80}}], \
                 metadata: {{name: {name}, namespace: shop, labels: {{kubernetes.io/service-name: {of}}}}}, \
                 endpoints: [{{addresses: [10.0.0.{host}], hostname: h{host}}}]}}"
            )
        };
        let with_slice = |name: &str, host| format!("{}\n---\n{}", service(name), slice(name, name, host));
        let mut files = BTreeMap::from([
            ("a.yaml", with_slice("a", 1)),
            ("a-2.yaml", slice("a-2", "a", 2)),
            ("b.yaml", with_slice("b", 3)),
        ]);
        let whole = |files: &BTreeMap<&str, String>| {
            let mut folder = Folder::new("m".into());
            folder.take(listing(&files.iter().map(|(name, text)| (*name, text.as_str())).collect::<Vec<_>>()));
            folder.take_changed();
            folder
        };
        let mut folder = whole(&files);
        let only = |name: &str| Selection::from_iter([name.parse().unwrap()]);
        for (file, text, changed) in [
            ("a-2.yaml", slice("a-2", "a", 4), only("a.shop")),
            ("b.yaml", with_slice("b", 5), only("b.shop")),
            ("a-2.yaml", slice("a-2", "b", 4), Selection::all()),
            ("a-2.yaml", slice("a-2", "b", 6), only("b.shop")),
        ] {
            folder.take_some(listing(&[(file, &text)]).unwrap());
            files.insert(file, text);
            assert_eq!(folder.take_changed(), changed);
            assert_eq!((folder.services(), folder.details()), (whole(&files).services(), whole(&files).details()));
        }
    }
}
