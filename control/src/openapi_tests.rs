//! The OpenAPI documents of coordinators and workers.

use serde_json::Value;

const DEFINITIONS: &str = "#/components/schemas/";

fn documents() -> [Value; 2] {
    [crate::coordinator::http::openapi(), crate::worker::openapi()]
}

#[test]
fn documents_use_only_openapi_3_0_keywords() {
    for document in documents() {
        let text = document.to_string();
        let keywords = ["anyOf", "oneOf", "allOf", "const", "patternProperties", "$defs"];
        let forbidden = keywords.map(|it| format!("\"{it}\":")).into_iter().chain(["\"type\":[".into()]);
        for keyword in forbidden {
            assert!(!text.contains(&keyword), "{keyword}");
        }
        for reference in text.split(DEFINITIONS).skip(1).filter_map(|rest| rest.split('"').next()) {
            assert!(document["components"]["schemas"][reference].is_object(), "{reference}");
        }
    }
}

#[test]
fn no_two_types_share_a_schema_name() {
    for document in documents() {
        for name in document["components"]["schemas"].as_object().expect("an object").keys() {
            assert!(!name.ends_with(char::is_numeric), "schemars appended a number to a duplicate: {name}");
        }
    }
}
