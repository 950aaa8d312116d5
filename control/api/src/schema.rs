//! Generates the OpenAPI 3.0 schemas of the types in [`crate::types`].
//!
//! Requests are described by how they deserialize, responses by how they serialize. A type that is used in both directions gets its
//! request schema, which is the more permissive one.

use schemars::generate::SchemaSettings;
use schemars::{JsonSchema, Schema, SchemaGenerator};
use serde_json::{Map, Value, json};
use std::borrow::Cow;

const DEFINITIONS: &str = "#/components/schemas/";

/// The type of a body or query string.
#[derive(Clone, Copy, Debug)]
pub struct BodyType(fn(&mut SchemaGenerator) -> Schema);

impl BodyType {
    pub(super) fn of<T: JsonSchema>() -> BodyType {
        BodyType(SchemaGenerator::subschema_for::<T>)
    }

    /// Without an entry in `components`, for query strings.
    pub(super) fn inlined<T: JsonSchema>() -> BodyType {
        BodyType(T::json_schema)
    }
}

/// The schema of an arbitrary JSON value.
pub(super) struct AnyJson;

impl JsonSchema for AnyJson {
    fn schema_name() -> Cow<'static, str> {
        "Anything".into()
    }

    fn json_schema(_: &mut SchemaGenerator) -> Schema {
        Schema::default()
    }
}

/// Collects the schemas that a document refers to.
pub(super) struct Components {
    requests: SchemaGenerator,
    responses: SchemaGenerator,
}

/// How `None` is represented in an optional property.
#[derive(Clone, Copy, PartialEq)]
enum OptionalProperty {
    Absent,
    AbsentOrNull,
}

impl Components {
    pub(super) fn new() -> Components {
        // The built-in transforms express nullable references in a way that OpenAPI 3.0.3 does not define; `convert` replaces them.
        let settings = SchemaSettings::openapi3().with(|settings| settings.transforms.clear());
        Components {
            requests: settings.clone().for_deserialize().into_generator(),
            responses: settings.for_serialize().into_generator(),
        }
    }

    pub(super) fn request(&mut self, body: BodyType) -> Value {
        generate(&mut self.requests, body, OptionalProperty::AbsentOrNull)
    }

    pub(super) fn response(&mut self, body: BodyType) -> Value {
        generate(&mut self.responses, body, OptionalProperty::Absent)
    }

    /// One OpenAPI parameter per field.
    pub(super) fn query_parameters(&mut self, query: BodyType) -> Vec<Value> {
        let query = generate(&mut self.requests, query, OptionalProperty::Absent);
        let fields = query["properties"].as_object().into_iter().flatten();
        let parameter = |(name, schema): (&String, &Value)| {
            let required = is_required(&query["required"], name);
            json!({"name": name, "in": "query", "required": required, "schema": schema})
        };
        fields.map(parameter).collect()
    }

    pub(super) fn into_schemas(self) -> Map<String, Value> {
        let mut schemas = Map::new();
        for (generator, optional) in
            [(self.responses, OptionalProperty::Absent), (self.requests, OptionalProperty::AbsentOrNull)]
        {
            for (name, mut schema) in generator.definitions().clone() {
                convert(&mut schema, generator.definitions(), optional);
                schemas.insert(name, schema);
            }
        }
        schemas
    }
}

fn generate(generator: &mut SchemaGenerator, body: BodyType, optional: OptionalProperty) -> Value {
    let mut schema = (body.0)(generator).to_value();
    convert(&mut schema, generator.definitions(), optional);
    schema
}

fn is_required(required: &Value, name: &str) -> bool {
    required.as_array().is_some_and(|names| names.iter().any(|it| it == name))
}

/// Converts a JSON Schema to the dialect of OpenAPI 3.0.
fn convert(schema: &mut Value, definitions: &Map<String, Value>, optional: OptionalProperty) {
    if *schema == true {
        *schema = json!({});
    }
    let Some(schema) = schema.as_object_mut() else { return };
    if remove_null(schema) {
        schema.insert("nullable".into(), true.into());
        inline_reference(schema, definitions);
    }
    if schema.contains_key("$ref") {
        // OpenAPI 3.0 ignores the siblings of a reference.
        schema.retain(|keyword, _| keyword == "$ref");
        return;
    }
    merge_variants(schema);
    if schema.contains_key("nullable")
        && let Some(Value::Array(values)) = schema.get_mut("enum")
        && !values.contains(&Value::Null)
    {
        values.push(Value::Null);
    }
    // Serde's defaults are often placeholders, such as null; the descriptions state the effective ones.
    schema.remove("default");
    // OpenAPI has no formats for unsigned integers.
    if schema.get("type").is_some_and(|kind| kind != "string")
        && schema.remove("format").is_some_and(|it| it == "uint32")
    {
        schema.entry("maximum").or_insert(u32::MAX.into());
    }
    let required = schema.get("required").cloned().unwrap_or_default();
    for (name, property) in schema.get_mut("properties").and_then(Value::as_object_mut).into_iter().flatten() {
        if optional == OptionalProperty::Absent
            && !is_required(&required, name)
            && let Some(property) = property.as_object_mut()
        {
            remove_null(property);
        }
        convert(property, definitions, optional);
    }
    for keyword in ["items", "additionalProperties"] {
        if let Some(inner) = schema.get_mut(keyword) {
            convert(inner, definitions, optional);
        }
    }
}

/// Turns the schema of an `Option<T>` into that of `T`. Returns false for any other schema.
fn remove_null(schema: &mut Map<String, Value>) -> bool {
    if let Some([kind, null]) = schema.get("type").and_then(Value::as_array).map(Vec::as_slice)
        && null == "null"
    {
        let kind = kind.clone();
        schema.insert("type".into(), kind);
        return true;
    }
    if let Some([Value::Object(inner), null]) = schema.get("anyOf").and_then(Value::as_array).map(Vec::as_slice)
        && null["type"] == "null"
    {
        let inner = inner.clone();
        schema.remove("anyOf");
        add_missing(schema, inner);
        return true;
    }
    false
}

/// `nullable` applies only next to `type`, so a nullable reference is replaced by its target.
fn inline_reference(schema: &mut Map<String, Value>, definitions: &Map<String, Value>) {
    let name = schema.get("$ref").and_then(|reference| reference.as_str()?.strip_prefix(DEFINITIONS));
    if let Some(Value::Object(target)) = name.and_then(|name| definitions.get(name)) {
        schema.remove("$ref");
        add_missing(schema, target.clone());
    }
}

fn add_missing(schema: &mut Map<String, Value>, keywords: Map<String, Value>) {
    for (keyword, value) in keywords {
        schema.entry(keyword).or_insert(value);
    }
}

/// Turns the `oneOf` of an enum with documented unit variants into one `enum`, and lists the variants in its description.
fn merge_variants(schema: &mut Map<String, Value>) {
    let Some(Value::Array(variants)) = schema.get("oneOf") else { return };
    if variants.iter().any(|variant| variant["type"] != "string") {
        return;
    }
    let mut description = schema.get("description").and_then(Value::as_str).unwrap_or_default().to_owned() + "\n";
    let mut values = Vec::new();
    for variant in variants {
        values.extend(variant["enum"].as_array().into_iter().flatten().chain(variant.get("const")).cloned());
        if let (Some(name), Some(meaning)) = (variant["const"].as_str(), variant["description"].as_str()) {
            description += &format!("\n- `{name}`: {meaning}");
        }
    }
    schema.remove("oneOf");
    schema.insert("type".into(), "string".into());
    schema.insert("enum".into(), values.into());
    schema.insert("description".into(), description.trim().into());
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde::{Deserialize, Serialize};

    /// A color.
    #[derive(Serialize, Deserialize, JsonSchema)]
    enum Color {
        /// Warm.
        Red,
        Blue,
    }

    #[derive(Serialize, Deserialize, JsonSchema)]
    struct Thing {
        /// How many.
        #[schemars(range(min = 1, max = 64))]
        replicas: u16,
        home: Option<u32>,
        color: Option<Color>,
        #[serde(skip_serializing_if = "Option::is_none")]
        shade: Option<Color>,
        #[serde(default)]
        values: Vec<Value>,
    }

    #[test]
    fn responses_distinguish_null_from_absent() {
        let mut components = Components::new();
        assert_eq!(components.response(BodyType::of::<Thing>()), json!({"$ref": "#/components/schemas/Thing"}));
        let description = "A color.\n\n- `Red`: Warm.";
        let expected = json!({
            "type": "object",
            "required": ["replicas", "home", "color", "values"],
            "properties": {
                "replicas": {"type": "integer", "minimum": 1, "maximum": 64, "description": "How many."},
                "home": {"type": "integer", "minimum": 0, "maximum": u32::MAX, "nullable": true},
                "color": {"type": "string", "enum": ["Blue", "Red", null], "nullable": true, "description": description},
                "shade": {"$ref": "#/components/schemas/Color"},
                "values": {"type": "array", "items": {}},
            },
        });
        assert_eq!(components.into_schemas()["Thing"], expected);
    }

    #[test]
    fn requests_may_omit_options_or_send_null() {
        let mut components = Components::new();
        components.request(BodyType::of::<Thing>());
        components.response(BodyType::of::<Thing>());
        let thing = &components.into_schemas()["Thing"];
        assert_eq!(thing["required"], json!(["replicas"]));
        assert_eq!(thing["properties"]["shade"]["nullable"], true);
    }
}
