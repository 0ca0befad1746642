//! Generates development certificates: a CA, one certificate for each cluster of a topology, and one for clients. Do not use
//! them in production, because the CA's key is stored in the same directory.

use std::fs::{self, OpenOptions};
use std::io::{self, Write};
use std::net::IpAddr;
use std::path::{Path, PathBuf};

use portolan_topology::names::ClusterName;
use portolan_topology::topology::Topology;
use rcgen::{
    BasicConstraints, CertificateParams, CertifiedIssuer, DnType, ExtendedKeyUsagePurpose, IsCa, KeyPair,
    KeyUsagePurpose, SanType, date_time_ymd,
};

use crate::identity::{IdentityError, SpiffeId};
use crate::tls::CredentialFiles;

/// The validity period of certificates.
const DAYS: i32 = 365;
/// The CA's name. Verifiers identify a CA by its name and key, so neither may change with the topology.
const CA: &str = "Portolan throw-away CA";
/// Clusters whose `NAME.pem` would be a file of the CA or of the clients.
const TAKEN: [&str; 4] = ["ca", "ca-key", "client", "client-key"];

/// Why certificates could not be made.
#[derive(Debug, thiserror::Error)]
pub enum CertsError {
    /// A name is not valid in a certificate.
    #[error("`{name}` is not a valid certificate name; expected a DNS name or an IP address")]
    Name {
        /// The name.
        name: String,
    },
    /// The topology's name is not a valid trust domain.
    #[error("the topology's name is not a valid SPIFFE trust domain")]
    TrustDomain(#[from] IdentityError),
    /// A cluster's files would overwrite those of the CA or the clients.
    #[error(
        "the certificate of cluster `{cluster}` would overwrite {cluster}.pem, a reserved file name; create it manually"
    )]
    Taken {
        /// The cluster.
        cluster: ClusterName,
    },
    /// The folder has a CA whose key cannot be used for signing.
    #[error(
        "{}: the CA's key cannot be used: {why}; restore it, or delete it and ca.pem to create a new CA, which holders \
         of the old ca.pem will not trust",
        path.display()
    )]
    CaKey {
        /// The key's file.
        path: PathBuf,
        /// What is wrong.
        why: String,
    },
    /// A file or the folder cannot be written.
    #[error("{}: cannot write the certificate", path.display())]
    Write {
        /// The file.
        path: PathBuf,
        /// The underlying error.
        #[source]
        source: io::Error,
    },
    /// Making or signing failed.
    #[error("cannot generate a certificate")]
    Make(#[from] rcgen::Error),
}

/// The files of one cluster's certificate in a folder that [`dev`] made.
#[must_use]
pub fn files_of(folder: &Path, cluster: &ClusterName) -> CredentialFiles {
    files_named(folder, cluster.as_str())
}

/// The files of the clients' certificate in a folder that [`dev`] made.
#[must_use]
pub fn client_files(folder: &Path) -> CredentialFiles {
    files_named(folder, "client")
}

fn files_named(folder: &Path, name: &str) -> CredentialFiles {
    CredentialFiles {
        cert: folder.join(format!("{name}.pem")),
        key: folder.join(format!("{name}-key.pem")),
        ca: folder.join("ca.pem"),
    }
}

/// Makes a CA and certificates signed by it: `ca.pem` and `ca-key.pem`; `CLUSTER.pem` and `CLUSTER-key.pem` for each
/// cluster, valid for its SPIFFE id, `localhost`, 127.0.0.1, ::1, its control plane's host and `extra_names` (DNS names
/// or IP addresses); `client.pem` and `client-key.pem`. Valid from the day before `now`. Keys are readable by their owner
/// alone.
///
/// A later run, for one more cluster say, replaces all of them but the CA's key, so that certificates of both runs trust
/// each other. Returns the files in the order in which they were written; all are on disk by then.
pub fn dev(
    folder: &Path,
    topology: &Topology,
    extra_names: &[String],
    now: jiff::Timestamp,
) -> Result<Vec<PathBuf>, CertsError> {
    if let Some(taken) = topology.clusters().find(|cluster| TAKEN.contains(&cluster.name.as_str())) {
        return Err(CertsError::Taken { cluster: taken.name.clone() });
    }
    let unwritable = |source| CertsError::Write { path: folder.to_owned(), source };
    let created = folder.ancestors().take_while(|folder| !folder.exists()).count();
    fs::create_dir_all(folder).map_err(unwritable)?;
    let mut written = Vec::new();
    let mut write = |path: PathBuf, text: &str, secret| {
        write_file(&path, text, secret).map_err(|source| CertsError::Write { path: path.clone(), source })?;
        written.push(path);
        Ok::<_, CertsError>(())
    };
    let files = files_named(folder, "ca");
    let ca = match kept_key(&files)? {
        Some(key) => authority_of(key, now)?,
        None => {
            let ca = authority(now)?;
            write(files.key, &ca.key().serialize_pem(), true)?;
            ca
        }
    };
    write(files.cert, &ca.pem(), false)?;
    for cluster in topology.clusters() {
        let mut names = vec!["localhost", "127.0.0.1", "::1", cluster.control_plane.host.as_str()];
        names.extend(extra_names.iter().map(String::as_str));
        let id = SpiffeId::of_cluster(&topology.name, &cluster.name)?;
        let usages = [ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
        let (certificate, key) = issue(&ca, &id, &names, &usages, now)?;
        let files = files_of(folder, &cluster.name);
        write(files.cert, &certificate, false)?;
        write(files.key, &key, true)?;
    }
    let id: SpiffeId = format!("spiffe://{}/client/dev", topology.name).parse()?;
    let (certificate, key) = issue(&ca, &id, &[], &[ExtendedKeyUsagePurpose::ClientAuth], now)?;
    let files = client_files(folder);
    write(files.cert, &certificate, false)?;
    write(files.key, &key, true)?;
    sync_folders(folder, created).map_err(unwritable)?;
    Ok(written)
}

/// The files of a network gateway's certificate in a folder that [`dev_gateways`] made.
#[doc(hidden)]
#[must_use]
pub fn gateway_files(folder: &Path, cluster: &ClusterName) -> CredentialFiles {
    files_named(folder, &format!("{cluster}.gateway"))
}

/// Adds a certificate for each cluster's network gateway to a folder that [`dev`] made, and returns the files. It has no
/// host names, so no client accepts it from a control plane.
#[doc(hidden)]
pub fn dev_gateways(folder: &Path, topology: &Topology, now: jiff::Timestamp) -> Result<Vec<PathBuf>, CertsError> {
    let ca = files_named(folder, "ca");
    let key = kept_key(&ca)?.ok_or_else(|| CertsError::CaKey { path: ca.key, why: "it is missing".to_owned() })?;
    let (ca, mut written) = (authority_of(key, now)?, Vec::new());
    for cluster in topology.clusters() {
        let usages = [ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
        let (certificate, key) =
            issue(&ca, &SpiffeId::of_network_gateway(&topology.name, &cluster.name), &[], &usages, now)?;
        let files = gateway_files(folder, &cluster.name);
        for (path, text, secret) in [(files.cert, certificate, false), (files.key, key, true)] {
            write_file(&path, &text, secret).map_err(|source| CertsError::Write { path: path.clone(), source })?;
            written.push(path);
        }
    }
    sync_folders(folder, 0).map_err(|source| CertsError::Write { path: folder.to_owned(), source })?;
    Ok(written)
}

/// The key of the CA whose files these are, if there is one yet.
fn kept_key(ca: &CredentialFiles) -> Result<Option<KeyPair>, CertsError> {
    if !ca.cert.exists() && !ca.key.exists() {
        return Ok(None);
    }
    let unusable = |why: String| CertsError::CaKey { path: ca.key.clone(), why };
    let pem = fs::read_to_string(&ca.key).map_err(|error| unusable(error.to_string()))?;
    KeyPair::from_pem(&pem).map(Some).map_err(|error| unusable(error.to_string()))
}

/// A P-256 key. With its default TLS settings, Envoy refuses a server whose key is on another curve.
fn new_key() -> Result<KeyPair, rcgen::Error> {
    KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)
}

/// A CA with its key.
pub(crate) type Authority = CertifiedIssuer<'static, KeyPair>;

/// A new CA.
pub(crate) fn authority(now: jiff::Timestamp) -> Result<Authority, rcgen::Error> {
    authority_of(new_key()?, now)
}

/// The CA of this key, with a new certificate.
fn authority_of(key: KeyPair, now: jiff::Timestamp) -> Result<Authority, rcgen::Error> {
    let mut params = params(now);
    params.distinguished_name.push(DnType::CommonName, CA);
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    CertifiedIssuer::self_signed(params, key)
}

/// A certificate and its key, both PEM.
pub(crate) fn issue(
    ca: &Authority,
    id: &SpiffeId,
    names: &[&str],
    usages: &[ExtendedKeyUsagePurpose],
    now: jiff::Timestamp,
) -> Result<(String, String), CertsError> {
    let mut params = params(now);
    params.distinguished_name.push(DnType::CommonName, id.path().trim_start_matches('/'));
    params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    params.extended_key_usages = usages.to_vec();
    params.use_authority_key_identifier_extension = true;
    let unfit = |name: &str| CertsError::Name { name: name.to_owned() };
    let uri = id.to_string();
    params.subject_alt_names = vec![SanType::URI(uri.as_str().try_into().map_err(|_| unfit(&uri))?)];
    for name in names {
        let name = match name.parse::<IpAddr>() {
            Ok(address) => SanType::IpAddress(address),
            Err(_) if is_dns_name(name) => SanType::DnsName((*name).try_into().map_err(|_| unfit(name))?),
            Err(_) => return Err(unfit(name)),
        };
        if !params.subject_alt_names.contains(&name) {
            params.subject_alt_names.push(name);
        }
    }
    let key = new_key()?;
    let certificate = params.signed_by(&key, ca)?;
    Ok((certificate.pem(), key.serialize_pem()))
}

fn params(now: jiff::Timestamp) -> CertificateParams {
    let today = now.to_zoned(jiff::tz::TimeZone::UTC).date();
    let at = |date: jiff::civil::Date| {
        date_time_ymd(i32::from(date.year()), date.month().unsigned_abs(), date.day().unsigned_abs())
    };
    let mut params = CertificateParams::default();
    params.distinguished_name = rcgen::DistinguishedName::new();
    params.not_before = at(today.yesterday().unwrap_or(today));
    params.not_after = at(today.saturating_add(jiff::Span::new().days(DAYS)));
    params
}

fn is_dns_name(name: &str) -> bool {
    !name.is_empty()
        && name.len() <= 253
        && name.split('.').all(|label| {
            !label.is_empty()
                && label.len() <= 63
                && !label.starts_with('-')
                && !label.ends_with('-')
                && label.bytes().all(|b| b.is_ascii_alphanumeric() || matches!(b, b'-' | b'_' | b'*'))
        })
}

fn write_file(path: &Path, text: &str, secret: bool) -> io::Result<()> {
    // An existing file keeps its mode when truncated, so a key could end up in a file that others can read.
    match fs::remove_file(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
        _ => {}
    }
    let mut options = OpenOptions::new();
    options.write(true).create_new(true);
    #[cfg(unix)]
    if secret {
        use std::os::unix::fs::OpenOptionsExt;
        options.mode(0o600);
    }
    let mut file = options.open(path)?;
    file.write_all(text.as_bytes())?;
    file.sync_all()
}

/// Makes the entries of `folder` durable, and its own entry in each ancestor that was created for it.
fn sync_folders(folder: &Path, created: usize) -> io::Result<()> {
    // Only Unix can open a directory as a file.
    if cfg!(unix) {
        for folder in std::path::absolute(folder)?.ancestors().take(created + 1) {
            fs::File::open(folder)?.sync_all()?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use rustls::RootCertStore;
    use rustls::server::WebPkiClientVerifier;
    use rustls_pki_types::pem::PemObject;
    use rustls_pki_types::{CertificateDer, UnixTime};

    use super::*;
    use crate::fixtures::{now, topology};
    use crate::tls::Credentials;

    fn certificate(file: &Path) -> CertificateDer<'static> {
        CertificateDer::from_pem_slice(&fs::read(file).unwrap()).unwrap()
    }

    #[test]
    fn every_cluster_gets_usable_credentials_and_a_second_run_replaces_them() {
        let dir = tempfile::tempdir().unwrap();
        let topology = topology(&["use1-a", "usw2-a"]);
        for kept in 0..2 {
            let written = dev(dir.path(), &topology, &["127.1.2.3".into(), "use1.example.com".into()], now()).unwrap();
            assert_eq!(written.len(), 2 * 4 - kept, "the CA's key is kept");
            for cluster in topology.clusters() {
                let credentials = Credentials::from_files(&files_of(dir.path(), &cluster.name)).unwrap();
                credentials.check("test", &cluster.name).unwrap();
            }
            assert_eq!(
                Credentials::from_files(&client_files(dir.path())).unwrap().id().to_string(),
                "spiffe://test/client/dev"
            );
        }
    }

    #[test]
    fn a_cluster_that_comes_later_is_trusted_by_those_that_have_the_first_ca() {
        let dir = tempfile::tempdir().unwrap();
        let make = |clusters: &[&str]| dev(dir.path(), &topology(clusters), &[], now());
        make(&["a", "b"]).unwrap();
        let file = |name: &str| dir.path().join(name);
        let mut roots = RootCertStore::empty();
        roots.add(certificate(&file("ca.pem"))).unwrap();
        // The topology may have another name by then.
        let later = Topology { name: "renamed".into(), ..topology(&["a", "b", "c"]) };
        dev(dir.path(), &later, &[], now()).unwrap();
        let provider = crate::tls::provider();
        let first = WebPkiClientVerifier::builder_with_provider(Arc::new(roots), provider).build().unwrap();
        first.verify_client_cert(&certificate(&file("c.pem")), &[], UnixTime::now()).unwrap();

        let ca = fs::read(file("ca.pem")).unwrap();
        fs::remove_file(file("ca-key.pem")).unwrap();
        let error = make(&["a", "b", "c", "d"]).unwrap_err();
        assert!(matches!(error, CertsError::CaKey { .. }), "{error}");
        assert_eq!(fs::read(file("ca.pem")).unwrap(), ca, "nobody is cut off");
    }

    #[test]
    fn keys_are_on_the_curve_that_envoy_offers_by_default() {
        let dir = tempfile::tempdir().unwrap();
        dev(dir.path(), &topology(&["a"]), &[], now()).unwrap();
        for name in ["ca-key.pem", "a-key.pem", "client-key.pem"] {
            let key = KeyPair::from_pem(&fs::read_to_string(dir.path().join(name)).unwrap()).unwrap();
            assert_eq!(key.algorithm(), &rcgen::PKCS_ECDSA_P256_SHA256, "{name}");
        }
    }

    #[cfg(unix)]
    #[test]
    fn keys_are_for_their_owner_alone() {
        use std::os::unix::fs::PermissionsExt;
        let dir = tempfile::tempdir().unwrap();
        let key = dir.path().join("a-key.pem");
        fs::write(&key, "readable by all").unwrap();
        dev(dir.path(), &topology(&["a"]), &[], now()).unwrap();
        assert_eq!(fs::metadata(key).unwrap().permissions().mode() & 0o777, 0o600);
    }

    #[test]
    fn names_that_do_not_fit_are_refused() {
        let dir = tempfile::tempdir().unwrap();
        let error = dev(dir.path(), &topology(&["a"]), &["not a name".into()], now()).unwrap_err();
        assert!(error.to_string().contains("`not a name`"), "{error}");
        for taken in TAKEN {
            let error = dev(dir.path(), &topology(&[taken]), &[], now()).unwrap_err();
            assert!(matches!(error, CertsError::Taken { .. }), "{error}");
        }
    }
}
