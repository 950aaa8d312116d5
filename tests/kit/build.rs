//! Compiles the C client that `paho-mqtt-sys` ships. That crate's own build would make `cargo test` depend on cmake.

fn main() {
    println!("cargo::rerun-if-env-changed=PAHO_MQTT_C_DIR");
    #[cfg(feature = "live")]
    if std::env::var_os("PAHO_MQTT_C_DIR").is_none() {
        paho::compile();
    }
}

#[cfg(feature = "live")]
mod paho {
    use std::path::PathBuf;
    use std::{env, fs};

    const PACKAGE: &str = "paho-mqtt-sys-0.11.0";
    const FILES: &str = "Base64 Clients LinkedList Log MQTTAsync MQTTAsyncUtils MQTTPacket MQTTPacketOut \
        MQTTPersistence MQTTPersistenceDefault MQTTProperties MQTTProtocolClient MQTTProtocolOut MQTTReasonCodes \
        MQTTTime Messages Proxy SHA1 Socket SocketBuffer Thread Tree WebSocket utf-8";

    pub fn compile() {
        let sources = sources().unwrap_or_else(|| {
            panic!("{PACKAGE} is not in Cargo's registry cache; install Paho C and set PAHO_MQTT_C_DIR to its prefix")
        });
        let out = PathBuf::from(env::var_os("OUT_DIR").expect("Cargo sets it"));
        let header = format!("#define BUILD_TIMESTAMP \"\"\n#define CLIENT_VERSION \"{PACKAGE}\"\n");
        fs::write(out.join("VersionInfo.h"), header).expect("the build directory is writable");
        let is_macos = env::var("CARGO_CFG_TARGET_OS").is_ok_and(|os| os == "macos");
        cc::Build::new()
            .files(FILES.split(' ').map(|name| sources.join(format!("{name}.c"))))
            .include(&out)
            .std("gnu99")
            .define(if is_macos { "OSX" } else { "_GNU_SOURCE" }, None)
            .define("HIGH_PERFORMANCE", "1")
            .define("PAHO_MQTT_STATIC", "1")
            .opt_level(2)
            .debug(false)
            .flag("-w")
            // `paho-mqtt-sys` links the library, and needs only the search path.
            .cargo_metadata(false)
            .compile("paho-mqtt3a");
        println!("cargo::rustc-link-search=native={}", out.display());
    }

    fn sources() -> Option<PathBuf> {
        let home = env::var_os("CARGO_HOME").map(PathBuf::from).or_else(|| Some(env::home_dir()?.join(".cargo")))?;
        let registries = fs::read_dir(home.join("registry/src")).ok()?.flatten();
        registries.map(|registry| registry.path().join(PACKAGE).join("paho.mqtt.c/src")).find(|path| path.is_dir())
    }
}
