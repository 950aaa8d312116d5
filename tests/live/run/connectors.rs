//! Connector URLs given on the command line.

use crate::live::run::{run, stop};
use rarog_testkit::{Broker, Settings};

#[needs(Mosquitto)]
#[test]
fn connector_flag_overrides_url_but_keeps_password() {
    let user = ("falcon".to_owned(), "fire".to_owned());
    let broker = Broker::with(&Settings { user: Some(user), ..Settings::default() });
    let text = r#"connector broker = mqtt(host: "127.0.0.1", port: 1, username: "falcon", password: "fire")
stream Out = Reading
    .from(broker, topic: "in")
    .to(broker, topic: "out")
"#;
    let url = format!("broker=mqtt://127.0.0.1:{}", broker.port());
    let process = run(&broker, "elsewhere", text, &["--connector", &url]);
    let stderr = stop(process, 0);
    assert!(stderr.contains(&format!("127.0.0.1:{} (out): connected", broker.port())), "{stderr}");
}
