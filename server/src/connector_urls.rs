//! Connectors that are given as `NAME=URL`.

use rarog_connectors::KINDS;
use rarog_lang::check::ConnectorOverride;
use rarog_lang::plan::Connector;
use rarog_lang::redaction::without_passwords;
use rarog_runtime::support::settings;

/// Parses `NAME=URL` as an override. Declared parameters that the URL does not set are kept.
pub fn override_of(text: &str) -> Result<ConnectorOverride, String> {
    let mut connector = connector(text)?;
    let kind = rarog_connectors::kind(&connector.kind);
    let address = kind.map_or(&[][..], |kind| kind.address_parameters()).iter().map(|name| (*name).into());
    // A password replaces the declared password file.
    let files = connector.params.iter().map(|(name, _)| format!("{name}_file").into());
    let replaced = address.chain(files).collect();
    let has_port = text.trim_end_matches('/').rsplit_once(':').is_some_and(|(_, port)| port.parse::<u16>().is_ok());
    if !has_port {
        // The default depends on whether the declaration asks for TLS.
        connector.params.retain(|(name, _)| &**name != "port");
    }
    Ok(ConnectorOverride { connector, replaced })
}

/// Parses `NAME=URL`. Each connector kind defines its own URL schemes.
pub fn connector(text: &str) -> Result<Connector, String> {
    let invalid = |reason: &str| {
        let message = format!("--connector {text}: {reason}; expected NAME=URL, such as broker=mqtt://localhost:1883");
        without_passwords(&message)
    };
    let (name, url) = text.split_once('=').ok_or_else(|| invalid("there is no ="))?;
    let is_name = name.starts_with(|c: char| c.is_ascii_alphabetic() || c == '_')
        && name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_');
    if !is_name {
        return Err(invalid("the part before = must be the connector's name in the program"));
    }
    connector_of_url(name, url).map_err(|reason| invalid(&reason))
}

/// Builds a connector from a URL.
pub fn connector_of_url(name: &str, url: &str) -> Result<Connector, String> {
    let (scheme, rest) = url.split_once(':').ok_or("the URL has no scheme")?;
    let kind = KINDS.iter().find(|kind| kind.url_schemes().contains(&scheme)).ok_or_else(|| {
        let schemes: Vec<&str> = KINDS.iter().flat_map(|kind| kind.url_schemes()).copied().collect();
        format!("the kinds are {}", schemes.join(", "))
    })?;
    let parameters = kind.parameters_of_url(scheme, rest).map_err(|error| error.to_string())?;
    let params = parameters.into_iter().map(|(name, value)| (name, settings::constant(&value))).collect();
    Ok(Connector { name: name.into(), kind: kind.declaration().name.into(), params })
}

#[cfg(test)]
mod tests {
    use super::*;
    use rarog_engine::sources::with_imports;
    use rarog_lang::value::Value;
    use rarog_lang::value::text::to_text;
    use rarog_testkit::assert_fails;

    fn params(text: &str) -> Vec<(String, String)> {
        let connector = connector(text).expect("a connector");
        connector.params.iter().map(|(name, value)| (name.to_string(), format!("{value:?}"))).collect()
    }

    #[test]
    fn urls_become_parameters() {
        let of = |name: &str, value: &Value| (name.to_string(), format!("{value:?}"));
        let text = |value: &str| Value::Str(value.into());
        let local = [of("host", &text("localhost")), of("port", &Value::Int(1883))];
        assert_eq!(params("b=mqtt://localhost:1883"), local);
        assert_eq!(params("b=mqtt://localhost"), local);
        let with_user = [&local[..], &[of("username", &text("u")), of("password", &text("a:b"))]].concat();
        assert_eq!(params("b=mqtt://u:a:b@localhost"), with_user);
        let secure = [of("host", &text("h")), of("port", &Value::Int(8883)), of("tls", &Value::Bool(true))];
        assert_eq!(params("b=mqtts://h"), secure);
        assert_eq!(params("f=file:/tmp/x=y"), [of("path", &text("/tmp/x=y"))]);
        assert_eq!(params("c=console:"), []);
        assert_eq!(params("t=tcp://[::1]:9000"), [of("port", &Value::Int(9000)), of("host", &text("::1"))]);
        assert_eq!(params("w=https://h/p"), [of("base_url", &text("https://h/p"))]);
    }

    /// Returns the kind and parameters of a connector declaration after overriding it with `url`.
    fn overridden(declaration: &str, url: &str) -> (String, Vec<(String, String)>) {
        let given = [override_of(&format!("c={url}")).expect("a connector")];
        let program = format!("connector c = {declaration}\nstream S = E .from(c)\n    .emit()\n");
        let compiled = with_imports(
            "program".into(),
            &program,
            &rarog_engine::sources::Environment { given: given.into(), ..Default::default() },
        );
        let plan = compiled.plan.unwrap_or_else(|| panic!("{:?}", compiled.diagnostics));
        let [connector] = &plan.connectors[..] else { panic!("{:?}", plan.connectors) };
        let params = connector.params.iter().map(|(name, value)| (name.to_string(), to_text(value).to_string()));
        (connector.kind.to_string(), params.collect())
    }

    #[test]
    fn url_override_keeps_other_declared_parameters() {
        let params = |list: &[(&str, &str)]| -> Vec<(String, String)> {
            list.iter().map(|(name, value)| (name.to_string(), value.to_string())).collect()
        };
        let secure = r#"mqtt(url: "mqtts://prod", port: 9, username: "u", password: "p", qos: 0, ca_file: "ca.pem")"#;
        let rest = [("username", "u"), ("password", "p"), ("qos", "0"), ("ca_file", "ca.pem")];
        let local = [&[("host", "localhost"), ("port", "1884")][..], &rest].concat();
        assert_eq!(overridden(secure, "mqtt://localhost:1884"), ("mqtt".into(), params(&local)));
        let other = [("host", "h"), ("username", "me"), ("password", "mine"), ("qos", "0"), ("ca_file", "ca.pem")];
        assert_eq!(overridden(secure, "mqtt://me:mine@h").1, params(&other), "the port depends on TLS");
        assert_eq!(overridden("mqtt(password: \"p\")", "mqtt://h:1").1.len(), 3, "the host need not be declared");
        let given = [("host", "${HOST}"), ("port", "1"), ("username", "u"), ("password", "${WORD}")];
        let of_file = "mqtt(host: \"h\", password_file: \"f\")";
        assert_eq!(overridden(of_file, "mqtt://u:${WORD}@${HOST}:1").1, params(&given));
        for kind in ["http(port: 1, token: \"t\")", "kafka(brokers: \"b\", no_such: 1)"] {
            assert_eq!(overridden(kind, "mqtt://h:1"), ("mqtt".into(), params(&[("host", "h"), ("port", "1")])));
        }
        let api = overridden(r#"http(url: "http://prod/a", token: "t")"#, "http://localhost:1/b");
        assert_eq!(api.1, params(&[("base_url", "http://localhost:1/b"), ("token", "t")]));
    }

    #[test]
    fn invalid_connector_options_are_rejected() {
        for (invalid, reason) in [
            ("b", "there is no ="),
            ("=mqtt://h", "the part before ="),
            ("1b=mqtt://h", "the part before ="),
            ("b=mqtt", "the URL has no scheme"),
            ("b=mqtt://", "the host is missing"),
            ("b=mqtt://h:x", "the port is not a number"),
            ("b=file:", "a file needs a path"),
            ("b=ftp://h", "the kinds are"),
            ("b=tcp://h", "it needs a port from 1 to 65535, as in tcp://localhost:9000"),
            ("b=console:x", "nothing may follow"),
        ] {
            assert_fails(connector(invalid), reason);
        }
    }
}
