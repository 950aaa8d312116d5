//! Chromium without a screen, steered over WebDriver.
//!
//! Invariants: it reaches no host but this one, and it does not outlive its value.

use crate::broker::fresh_directory;
use crate::cluster::{wait_until, wait_until_or_tell};
use crate::ports::free_port;
use crate::rest::Rest;
use serde_json::{Value, json};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

/// Nothing takes so long, except on a machine that is busy with other things.
const PATIENCE: Duration = Duration::from_secs(60);

/// Under this name WebDriver hands out elements.
const ELEMENT: &str = "element-6066-11e4-a52e-4f735466cecf";

/// The key Enter, as WebDriver has it.
pub const ENTER: &str = "\u{e007}";
/// The key Tab.
pub const TAB: &str = "\u{e004}";

pub struct Browser {
    driver: Child,
    rest: Rest,
    session: String,
    profile: PathBuf,
}

impl Browser {
    /// Starts one with a window of a desktop.
    pub fn start() -> Browser {
        let port = free_port();
        let profile = fresh_directory();
        let mut driver = Command::new("chromedriver");
        let driver = driver
            .arg(format!("--port={port}"))
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn();
        let driver = driver.expect("chromedriver is there: ./test installs chromium-driver");
        let mut browser = Browser { driver, rest: Rest::at(port), session: String::new(), profile };
        wait_until("chromedriver answers", PATIENCE, || browser.rest.get("/status").ok());
        let arguments = [
            "--headless=new",
            // Its sandbox does not start as root, nor in most containers.
            "--no-sandbox",
            "--disable-gpu",
            "--disable-dev-shm-usage",
            "--hide-scrollbars",
            "--no-proxy-server",
            "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1",
            &format!("--user-data-dir={}", browser.profile.display()),
        ];
        let wanted = json!({"goog:chromeOptions": {"args": arguments}, "goog:loggingPrefs": {"browser": "WARNING"}});
        let begun = browser.call("POST", "/session", &json!({"capabilities": {"alwaysMatch": wanted}}));
        browser.session = begun.expect("chromium starts")["sessionId"].as_str().expect("it has a session").into();
        browser.screen(1280, "light");
        browser
    }

    fn call(&self, method: &str, path: &str, body: &Value) -> Result<Value, String> {
        let body = if method == "POST" { body.to_string() } else { String::new() };
        let answer = self.rest.raw(method, path, &[("content-type", "application/json")], body.as_bytes(), PATIENCE);
        let answer = answer.map_err(|error| format!("{method} {path}: {error}"))?;
        if answer.status == 200 { Ok(answer.json()["value"].take()) } else { Err(format!("{method} {path}: {answer}")) }
    }

    fn attempt(&self, path: &str, body: Value) -> Result<Value, String> {
        self.call("POST", &format!("/session/{}{path}", self.session), &body)
    }

    #[track_caller]
    fn order(&self, path: &str, body: Value) -> Value {
        self.attempt(path, body).expect("the browser does it")
    }

    fn devtools(&self, command: &str, params: Value) -> Value {
        self.order("/goog/cdp/execute", json!({"cmd": command, "params": params}))
    }

    /// From now on the screen is so wide, and `light` or `dark`.
    pub fn screen(&self, width: u32, scheme: &str) {
        let metrics = json!({"width": width, "height": 800, "deviceScaleFactor": 1, "mobile": false});
        self.devtools("Emulation.setDeviceMetricsOverride", metrics);
        self.devtools(
            "Emulation.setEmulatedMedia",
            json!({"features": [{"name": "prefers-color-scheme", "value": scheme}]}),
        );
    }

    /// Goes to an address.
    pub fn open(&self, url: &str) {
        self.order("/url", json!({"url": url}));
    }

    /// What the body of a function returns in the page, or what that promises.
    #[track_caller]
    pub fn evaluate(&self, body: &str) -> Value {
        self.order("/execute/sync", json!({"script": body, "args": []}))
    }

    /// What is seen of all elements that a selector names, a line each.
    pub fn text(&self, selector: &str) -> String {
        let script = "return [...document.querySelectorAll(arguments[0])].map((it) => it.innerText ?? it.textContent).join('\\n')";
        // A page that is being left has none.
        let text = self.attempt("/execute/sync", json!({"script": script, "args": [selector]}));
        text.ok().and_then(|text| text.as_str().map(String::from)).unwrap_or_default()
    }

    /// Waits until that is as wanted; gives it.
    #[track_caller]
    pub fn wait_until(&self, selector: &str, what: &str, is_so: impl Fn(&str) -> bool) -> String {
        let look = || {
            std::thread::sleep(Duration::from_millis(50));
            Some(self.text(selector)).filter(|text| is_so(text))
        };
        wait_until_or_tell(PATIENCE, look, || format!("{selector}: {what}; the page has\n{}", self.text("body"))).0
    }

    /// Waits until that has this in it.
    #[track_caller]
    pub fn wait_for(&self, selector: &str, part: &str) -> String {
        self.wait_until(selector, part, |text| text.contains(part))
    }

    #[track_caller]
    fn element(&self, selector: &str) -> String {
        let find = || self.attempt("/element", json!({"using": "css selector", "value": selector})).ok();
        let found = wait_until_or_tell(PATIENCE, find, || format!("{selector}; the page has\n{}", self.text("body"))).0;
        format!("/element/{}", found[ELEMENT].as_str().expect("it has an id"))
    }

    /// Clicks on an element, once it is there.
    #[track_caller]
    pub fn click(&self, selector: &str) {
        self.order(&format!("{}/click", self.element(selector)), json!({}));
    }

    /// Types into an element, once it is there, in place of what it has.
    #[track_caller]
    pub fn fill(&self, selector: &str, text: &str) {
        self.order(&format!("{}/clear", self.element(selector)), json!({}));
        self.type_into(selector, text);
    }

    /// Types at the caret of an element, or chooses a file.
    #[track_caller]
    pub fn type_into(&self, selector: &str, text: &str) {
        self.order(&format!("{}/value", self.element(selector)), json!({"text": text}));
    }

    /// Presses a key, wherever the focus is.
    pub fn press(&self, key: &str) {
        let strokes = ["keyDown", "keyUp"].map(|kind| json!({"type": kind, "value": key}));
        self.order("/actions", json!({"actions": [{"type": "key", "id": "keyboard", "actions": strokes}]}));
    }

    /// The cookies of the page, also those that its scripts cannot see.
    pub fn cookies(&self) -> Value {
        self.call("GET", &format!("/session/{}/cookie", self.session), &Value::Null).expect("the browser tells")
    }

    /// Warnings and errors on the console since this was last asked, but for those about requests that have failed.
    pub fn complaints(&self) -> Vec<String> {
        let log = self.order("/se/log", json!({"type": "browser"}));
        let entries = log.as_array().into_iter().flatten().filter(|entry| entry["source"] != "network");
        entries.map(|entry| entry["message"].to_string()).collect()
    }

    /// Writes the page as PNG, from its top to its end or to so many pixels.
    pub fn picture(&self, file: &Path, height: u32) {
        let size =
            self.evaluate("return [innerWidth, Math.ceil(document.body.getBoundingClientRect().bottom + scrollY)]");
        let height = size[1].as_u64().map(|whole| whole.clamp(400, height.into()));
        let clip = json!({"x": 0, "y": 0, "width": size[0], "height": height, "scale": 1});
        let taken = self.devtools("Page.captureScreenshot", json!({"captureBeyondViewport": true, "clip": clip}));
        let png =
            data_encoding::BASE64.decode(taken["data"].as_str().unwrap_or_default().as_bytes()).expect("it is base64");
        std::fs::write(file, png).unwrap_or_else(|error| panic!("{}: {error}", file.display()));
    }
}

impl Drop for Browser {
    fn drop(&mut self) {
        // What cannot be ended is gone already.
        _ = self.call("DELETE", &format!("/session/{}", self.session), &Value::Null);
        _ = self.driver.kill().and_then(|()| self.driver.wait());
        _ = std::fs::remove_dir_all(&self.profile);
    }
}
