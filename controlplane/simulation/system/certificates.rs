//! The certificates of a simulation. They are the same in every run, and Ed25519 signatures have a fixed length.

use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::path::PathBuf;

use portolan_federation::identity::SpiffeId;
use portolan_federation::tls::{CredentialFiles, Credentials};
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair, SanType, date_time_ymd};

/// The PKCS #8 encoding of an Ed25519 key, up to its 32 bytes (RFC 8410).
const KEY_PREFIX: &[u8] = b"\x30\x2e\x02\x01\x00\x30\x05\x06\x03\x2b\x65\x70\x04\x22\x04\x20";

fn request(name: &str) -> (CertificateParams, KeyPair) {
    let (mut hasher, mut params) = (DefaultHasher::new(), CertificateParams::default());
    name.hash(&mut hasher);
    let secret: [u8; 32] = StdRng::seed_from_u64(hasher.finish()).random();
    params.distinguished_name.push(DnType::CommonName, name);
    // TLS reads the system's clock, which starts at the Unix epoch.
    (params.not_before, params.not_after) = (date_time_ymd(1970, 1, 1), date_time_ymd(2040, 1, 1));
    (params, KeyPair::try_from([KEY_PREFIX, &secret].concat()).unwrap())
}

/// Writes the files of `id` to the current folder, and reads them as a control plane does.
pub fn credentials(id: &SpiffeId) -> Credentials {
    let (mut authority, key) = request("authority");
    authority.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    let authority = CertifiedIssuer::self_signed(authority, key).unwrap();
    let (mut params, key) = request(id.path());
    params.subject_alt_names = vec![SanType::URI(id.to_string().try_into().unwrap())];
    let write = |kind: &str, text: String| {
        let file = PathBuf::from(format!("{kind}{}.pem", id.path().replace('/', "-")));
        std::fs::write(&file, text).unwrap();
        file
    };
    let (cert, ca) = (write("cert", params.signed_by(&key, &authority).unwrap().pem()), write("ca", authority.pem()));
    Credentials::from_files(&CredentialFiles { cert, key: write("key", key.serialize_pem()), ca }).unwrap()
}
