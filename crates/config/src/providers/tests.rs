use super::*;
use crate::client_keys;

struct Fixture;

impl Lookup for Fixture {
    fn variable(&self, name: &str) -> Option<String> {
        match name {
            "ZONE" | "ZONE2" => Some("north".into()),
            "NESTED" => Some("${e:ZONE}".into()),
            "LARGE" => Some("x".repeat(MAX_SUBSTITUTED_BYTES + 1)),
            _ => None,
        }
    }

    fn read(&self, path: &Path) -> io::Result<String> {
        match path.to_str() {
            Some("/s/file") => Ok("user=alice\na\\:b=colon".into()),
            Some("/s/pass") => Ok("hunter2,\nswordfish".into()),
            _ => Err(io::ErrorKind::NotFound.into()),
        }
    }

    fn canonicalize(&self, path: &Path) -> io::Result<PathBuf> {
        Ok(path.into())
    }
}

fn resolve(entries: &str) -> Properties {
    let text = format!(
        "{entries}
        config.providers=e, f,d,vault,classless
        config.providers.e.class={PACKAGE}EnvVarConfigProvider
        config.providers.e.param.allowlist.pattern=ZONE|NESTED|LARGE|UNSET
        config.providers.f.class={PACKAGE}FileConfigProvider
        config.providers.f.param.allowed.paths=/other,/s
        config.providers.d.class={PACKAGE}DirectoryConfigProvider
        config.providers.vault.class=example.Vault"
    );
    Properties::parse("f", &text).unwrap().resolve(&Fixture)
}

#[test]
fn config_provider_references_are_substituted_but_not_inside_provider_values() {
    for (template, expected) in [
        ("${e:ZONE}", "north"),
        ("${e::ZONE}", "north"),
        ("{a}${e:ZONE}-${f:/s/file:user}}", "{a}north-alice}"),
        ("${f:/s/file:a:b}", "colon"),
        ("${d:/s:pass}", "hunter2,\nswordfish"),
        ("${e:NESTED}", "${e:ZONE}"),
        ("${x:ZONE} ${ZONE} ${e:ZONE", "${x:ZONE} ${ZONE} ${e:ZONE"),
    ] {
        let values = client_keys()
            .read(&resolve(&format!("client.id={template}")))
            .unwrap();
        assert_eq!(values.string("client.id"), Some(expected));
        assert_eq!(values.warnings(), []);
    }
}

#[test]
fn unresolved_config_provider_reference_is_an_error_only_for_a_used_key() {
    for (template, cause) in [
        ("${e:UNSET}", "UNSET is not set"),
        ("${e:ZONE2}", "does not match"),
        ("${e:/s:ZONE}", "${e:NAME}"),
        ("${e:LARGE}${e:LARGE}", "more than 16 MiB"),
        ("${f:user}", "${f:PATH:KEY}"),
        ("${f:/s/file:x}", "has no key x"),
        ("${f:/s2/file:user}", "outside"),
        ("${d:/s:x}", "failed to read /s/x"),
        ("${d:/t:/s/pass}", "must be a file name"),
        ("${d:/t:../s/pass}", "must be a file name"),
        ("${vault:a:b}", "example.Vault is not supported"),
        ("${classless:a}", "classless.class is not set"),
    ] {
        let read = |key| client_keys().read(&resolve(&format!("{key}={template}")));
        let error = read("client.id").unwrap_err().to_string();
        assert!(
            error.contains(cause),
            "error must explain why the config provider reference is unresolved: {error}"
        );
        assert!(read("unused").unwrap().warnings()[0].what.contains(cause));
    }
}

#[test]
fn config_provider_values_do_not_appear_in_errors_or_warnings() {
    let properties = resolve("retries=${d:/s:pass}\nclient.id=x${d:/s:pass}");
    let entry = properties.get("client.id").unwrap();
    let quoting = format!("bad {:?}, at SWORDFISH", entry.value);
    let mut reading = client_keys().begin(&properties);
    reading.wrong("client.id", &quoting);
    reading.warn(entry, &quoting);
    let warning = reading.values().warnings()[0].to_string();
    let error = reading.finish().unwrap_err();
    let text = format!("{error} {warning} {properties:?}").to_lowercase();
    assert!(
        text.starts_with("f:1: retries=${d:/s:pass}: "),
        "error must show the unresolved reference: {text}"
    );
    assert!(
        !text.contains("hunter2") && !text.contains("swordfish"),
        "error or warning leaks a value from a config provider: {text}"
    );
}
