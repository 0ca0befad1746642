//! The file of admin API tokens: one `NAME ROLE TOKEN` per line.

use std::path::Path;

use portolan_topology::document;
use ring::digest::{SHA256, digest};

/// The minimum token length. A shorter token could be guessed.
const SHORTEST: usize = 16;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Role {
    Read,
    Write,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Token {
    /// Several tokens may have one name, so that they can be rotated.
    pub(crate) name: String,
    pub(crate) role: Role,
    /// Digests are compared, so that the time of a comparison reveals nothing of the token.
    digest: Vec<u8>,
}

impl Token {
    pub(crate) fn matches(&self, secret: &str) -> bool {
        self.digest == digest(&SHA256, secret.as_bytes()).as_ref()
    }
}

/// Errors never quote the file, which holds secrets.
pub(crate) fn read(file: &Path) -> Result<Vec<Token>, String> {
    let name = file.display();
    let bytes = std::fs::read(file).map_err(|error| format!("cannot read the admin tokens in {name}: {error}"))?;
    let text = document::decode("", &bytes).map_err(|_| format!("{name}: the file is not text; save it as UTF-8"))?;
    parse(&text).map_err(|(line, why)| format!("{name}:{line}: {why}"))
}

fn parse(text: &str) -> Result<Vec<Token>, (usize, String)> {
    let mut tokens: Vec<Token> = Vec::new();
    for (number, line) in (1..).zip(text.lines()) {
        let error = |why: &str| Err((number, why.to_owned()));
        let words: Vec<&str> = line.split_whitespace().take_while(|word| !word.starts_with('#')).collect();
        let (name, role, secret) = match words[..] {
            [] => continue,
            [name, role, secret] => (name, role, secret),
            _ => return error("expected three words: NAME, `read` or `write`, and TOKEN"),
        };
        let role = match role.to_ascii_lowercase().as_str() {
            "read" => Role::Read,
            "write" => Role::Write,
            _ => return error("the second word must be the role: `read` or `write`"),
        };
        if secret.len() < SHORTEST || !secret.bytes().all(|byte| byte.is_ascii_graphic()) {
            return error(&format!("a token needs at least {SHORTEST} ASCII characters; use `openssl rand -hex 32`"));
        }
        if tokens.iter().any(|token| token.matches(secret)) {
            return error("an earlier line has the same token; give each line its own");
        }
        tokens.push(Token {
            name: name.to_owned(),
            role,
            digest: digest(&SHA256, secret.as_bytes()).as_ref().to_vec(),
        });
    }
    Ok(tokens)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn comments_spaces_and_letter_case_do_not_matter() {
        let plain = parse("ci write 0123456789abcdef").unwrap();
        assert_eq!(parse("# tokens\r\n\r\n  ci\tWrite  0123456789abcdef # the pipeline\r\n").unwrap(), plain);
        assert!(plain[0].matches("0123456789abcdef") && !plain[0].matches("0123456789abcde"));
    }

    #[test]
    fn an_error_has_its_line_and_no_secret() {
        for (text, line, wanted) in [
            ("0123456789abcdef", 1, "three words"),
            ("\nci 0123456789abcdef write", 2, "`read` or `write`"),
            ("ci write 0123", 1, "at least 16"),
            ("a read 0123456789abcdef\nb write 0123456789abcdef", 2, "the same token"),
        ] {
            let (found, why) = parse(text).unwrap_err();
            assert!(found == line && why.contains(wanted) && !why.contains("0123"), "{found}: {why}");
        }
    }
}
