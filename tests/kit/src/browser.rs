//! Headless Chromium, driven over WebDriver.
//!
//! Invariants: the browser can only reach localhost, and it exits on drop.

use crate::cluster::{wait_until, wait_until_with};
use crate::ports::free_port;
use crate::rest::Rest;
use crate::{Scratch, Tool};
use serde_json::{Value, json};
use std::path::Path;
use std::process::{Child, Stdio};
use std::time::Duration;

/// Generous enough for a heavily loaded host.
const TIMEOUT: Duration = Duration::from_secs(60);

/// WebDriver's JSON key for element references.
const ELEMENT: &str = "element-6066-11e4-a52e-4f735466cecf";

/// WebDriver's code for the Enter key.
pub const ENTER: &str = "\u{e007}";
/// WebDriver's code for the Tab key.
pub const TAB: &str = "\u{e004}";

pub struct Browser {
    driver: Child,
    rest: Rest,
    session: String,
    profile: Scratch,
}

impl Browser {
    /// Starts a browser with a desktop-sized window.
    pub fn start() -> Browser {
        let port = free_port();
        let profile = Scratch::new("chromium");
        let mut driver = Tool::Chromium.command("chromedriver");
        let driver = driver
            .arg(format!("--port={port}"))
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn();
        let driver = driver.expect("chromedriver starts");
        let mut browser = Browser { driver, rest: Rest::at(port), session: String::new(), profile };
        wait_until("chromedriver answers", TIMEOUT, || browser.rest.get("/status").ok());
        let arguments = [
            "--headless=new",
            // Chromium's sandbox does not start as root or in most containers.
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
        let response = self.rest.raw(method, path, &[("content-type", "application/json")], body.as_bytes(), TIMEOUT);
        let response = response.map_err(|error| format!("{method} {path}: {error}"))?;
        if response.status == 200 {
            Ok(response.json()["value"].take())
        } else {
            Err(format!("{method} {path}: {response}"))
        }
    }

    fn try_command(&self, path: &str, body: Value) -> Result<Value, String> {
        self.call("POST", &format!("/session/{}{path}", self.session), &body)
    }

    #[track_caller]
    fn command(&self, path: &str, body: Value) -> Value {
        self.try_command(path, body).expect("the browser does it")
    }

    fn devtools(&self, command: &str, params: Value) -> Value {
        self.command("/goog/cdp/execute", json!({"cmd": command, "params": params}))
    }

    /// Sets the viewport width and the color scheme (`light` or `dark`).
    pub fn screen(&self, width: u32, scheme: &str) {
        let metrics = json!({"width": width, "height": 800, "deviceScaleFactor": 1, "mobile": false});
        self.devtools("Emulation.setDeviceMetricsOverride", metrics);
        self.devtools(
            "Emulation.setEmulatedMedia",
            json!({"features": [{"name": "prefers-color-scheme", "value": scheme}]}),
        );
    }

    /// Navigates to `url`.
    pub fn open(&self, url: &str) {
        self.command("/url", json!({"url": url}));
    }

    /// Runs a JavaScript function body in the page and returns its result, awaiting a promise.
    #[track_caller]
    pub fn evaluate(&self, body: &str) -> Value {
        self.command("/execute/sync", json!({"script": body, "args": []}))
    }

    /// Returns the visible text of all elements that match `selector`, one per line.
    pub fn text(&self, selector: &str) -> String {
        let script = "return [...document.querySelectorAll(arguments[0])].map((it) => it.innerText ?? it.textContent).join('\\n')";
        // The script can fail during navigation.
        let text = self.try_command("/execute/sync", json!({"script": script, "args": [selector]}));
        text.ok().and_then(|text| text.as_str().map(String::from)).unwrap_or_default()
    }

    /// Waits until the text of `selector` satisfies the predicate, and returns it.
    #[track_caller]
    pub fn wait_until(&self, selector: &str, what: &str, predicate: impl Fn(&str) -> bool) -> String {
        let poll = || {
            std::thread::sleep(Duration::from_millis(50));
            Some(self.text(selector)).filter(|text| predicate(text))
        };
        wait_until_with(TIMEOUT, poll, || format!("{selector}: {what}; the page has\n{}", self.text("body"))).0
    }

    /// Waits until the text of `selector` contains `part`.
    #[track_caller]
    pub fn wait_for(&self, selector: &str, part: &str) -> String {
        self.wait_until(selector, part, |text| text.contains(part))
    }

    #[track_caller]
    fn element(&self, selector: &str) -> String {
        let find = || self.try_command("/element", json!({"using": "css selector", "value": selector})).ok();
        let found = wait_until_with(TIMEOUT, find, || format!("{selector}; the page has\n{}", self.text("body"))).0;
        format!("/element/{}", found[ELEMENT].as_str().expect("it has an id"))
    }

    /// Waits for an element and clicks it. A live page may move or replace it in between, and then nothing is clicked.
    #[track_caller]
    pub fn click(&self, selector: &str) {
        let click = || match self.try_command(&format!("{}/click", self.element(selector)), json!({})) {
            Err(error) if error.contains("element click intercepted") || error.contains("stale element") => None,
            outcome => Some(outcome.expect("the browser clicks")),
        };
        wait_until_with(TIMEOUT, click, || format!("{selector} can be clicked"));
    }

    /// Waits for an element and replaces its content by typing.
    #[track_caller]
    pub fn fill(&self, selector: &str, text: &str) {
        self.command(&format!("{}/clear", self.element(selector)), json!({}));
        self.type_into(selector, text);
    }

    /// Types at the caret of an element, or chooses a file.
    #[track_caller]
    pub fn type_into(&self, selector: &str, text: &str) {
        self.command(&format!("{}/value", self.element(selector)), json!({"text": text}));
    }

    /// Sends a key press to the focused element.
    pub fn press(&self, key: &str) {
        let strokes = ["keyDown", "keyUp"].map(|kind| json!({"type": kind, "value": key}));
        self.command("/actions", json!({"actions": [{"type": "key", "id": "keyboard", "actions": strokes}]}));
    }

    /// Returns the page's cookies, including `HttpOnly` ones.
    pub fn cookies(&self) -> Value {
        self.call("GET", &format!("/session/{}/cookie", self.session), &Value::Null).expect("the browser responds")
    }

    /// Returns console warnings and errors since the last call, excluding network errors.
    pub fn console_errors(&self) -> Vec<String> {
        let log = self.command("/se/log", json!({"type": "browser"}));
        let entries = log.as_array().into_iter().flatten().filter(|entry| entry["source"] != "network");
        entries.map(|entry| entry["message"].to_string()).collect()
    }

    /// Saves a PNG screenshot of the page, at most `height` pixels high.
    pub fn screenshot(&self, file: &Path, height: u32) {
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
        // Errors only mean that the browser has already exited.
        _ = self.call("DELETE", &format!("/session/{}", self.session), &Value::Null);
        _ = self.driver.kill().and_then(|()| self.driver.wait());
    }
}
