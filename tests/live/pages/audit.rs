//! Checks for every page: no axe-core violations, fits a phone screen, leaks no secrets and escapes markup.

use crate::live::pages::plant::SECRET;
use rarog_testkit::Tool;
use rarog_testkit::browser::Browser;
use serde_json::json;

/// Runs all non-experimental axe-core rules, including those disabled by default.
const RUN_AXE: &str = "const tags = ['wcag2a', 'wcag2aa', 'wcag21a', 'wcag21aa', 'wcag22aa', 'best-practice'];
    return axe.run({runOnly: tags, preload: false, resultTypes: ['violations']}).then((found) => [found.passes.length > 10,
        found.violations.map((rule) => [rule.id, rule.nodes.slice(0, 3).map((node) => node.html + node.failureSummary)])])";

/// Audits the open page in a wide light and a narrow dark viewport.
#[track_caller]
pub fn audit(browser: &Browser) {
    let url = browser.evaluate("return location.href");
    browser.wait_until("body", "all regions are there", |text| !text.contains("Loading…"));
    assert_eq!(browser.console_errors(), [""; 0], "{url}");
    let page = browser.evaluate("return document.documentElement.outerHTML").to_string();
    assert!(!page.contains(SECRET), "{url}: {page}");
    assert_eq!(browser.evaluate("return document.querySelectorAll('main img, [onerror], [style]').length"), 0, "{url}");
    browser.evaluate(&std::fs::read_to_string(Tool::Axe.file("axe.min.js")).expect("it is readable"));
    for (width, scheme) in [(360, "dark"), (1280, "light")] {
        browser.screen(width, scheme);
        assert_eq!(browser.evaluate(RUN_AXE), json!([true, []]), "{url}, {width} px, {scheme}");
        assert_eq!(browser.evaluate("return document.documentElement.scrollWidth"), width, "{url}");
    }
}
