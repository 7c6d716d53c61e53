//! The gateway's description in OpenAPI 3.1.
//!
//! Invariant: it is made from the descriptors that the gateway itself goes by, with their comments.

use prost_reflect::{FieldDescriptor, FileDescriptor, Kind, MessageDescriptor, MethodDescriptor};
use serde_json::{Map, Value, json};

type Schemas = Map<String, Value>;

pub(super) fn describe(methods: &[MethodDescriptor]) -> Value {
    let text = json!({"type": "string"});
    let refusal = json!({
        "type": "object",
        "required": ["code", "reason", "message"],
        "properties": {
            "code": text,
            "reason": text,
            "message": text,
            "metadata": {"type": "object", "additionalProperties": text},
        },
    });
    let mut schemas = Schemas::from_iter([("Refusal".to_owned(), refusal)]);
    let mut paths = Map::new();
    for method in methods {
        let service = method.parent_service();
        let content = |schema| json!({"application/json": {"schema": schema}});
        let operation = json!({
            "operationId": format!("{}_{}", service.name(), method.name()),
            "tags": [service.name()],
            "description": comment(&method.parent_file(), method.path()),
            "requestBody": {"required": true, "content": content(message(&method.input(), &mut schemas))},
            "responses": {
                "200": {"description": "Done.", "content": content(message(&method.output(), &mut schemas))},
                "default": {"description": "Refused.", "content": content(reference("Refusal"))},
            },
        });
        paths.insert(
            format!("/{}/{}", service.full_name(), method.name()),
            json!({"post": operation}),
        );
    }
    json!({
        "openapi": "3.1.0",
        "info": {"title": "Lockstep", "version": crate::build_info::version()},
        "paths": paths,
        "security": [{"token": []}, {}],
        "components": {"schemas": schemas, "securitySchemes": {"token": {"type": "http", "scheme": "bearer"}}},
    })
}

fn reference(name: &str) -> Value {
    json!({"$ref": format!("#/components/schemas/{name}")})
}

/// Adds the schema of a message and of all that it contains, and refers to it.
fn message(kind: &MessageDescriptor, schemas: &mut Schemas) -> Value {
    let name = kind.full_name();
    if !schemas.contains_key(name) {
        // A message may contain itself.
        schemas.insert(name.to_owned(), Value::Null);
        let properties: Map<_, _> = kind
            .fields()
            .map(|one| (one.json_name().to_owned(), field(&one, schemas)))
            .collect();
        let description = comment(&kind.parent_file(), kind.path());
        schemas.insert(
            name.to_owned(),
            json!({"type": "object", "description": description, "properties": properties}),
        );
    }
    reference(name)
}

fn field(field: &FieldDescriptor, schemas: &mut Schemas) -> Value {
    let kind = field.kind();
    let mut schema = match kind.as_message() {
        Some(entry) if field.is_map() => {
            let values = value(&entry.map_entry_value_field().kind(), schemas);
            json!({"type": "object", "additionalProperties": values})
        }
        _ if field.is_list() => json!({"type": "array", "items": value(&kind, schemas)}),
        _ => value(&kind, schemas),
    };
    if let Some(schema) = schema.as_object_mut() {
        schema.insert(
            "description".to_owned(),
            comment(&field.parent_file(), field.path()).into(),
        );
    }
    schema
}

/// As in protobuf's mapping to JSON.
fn value(kind: &Kind, schemas: &mut Schemas) -> Value {
    match kind {
        Kind::Double | Kind::Float => json!({"type": "number"}),
        Kind::Int32 | Kind::Sint32 | Kind::Sfixed32 | Kind::Uint32 | Kind::Fixed32 => {
            json!({"type": "integer"})
        }
        Kind::Int64 | Kind::Sint64 | Kind::Sfixed64 | Kind::Uint64 | Kind::Fixed64 => {
            json!({"type": "string", "pattern": "^-?[0-9]+$"})
        }
        Kind::Bool => json!({"type": "boolean"}),
        Kind::String => json!({"type": "string"}),
        Kind::Bytes => json!({"type": "string", "contentEncoding": "base64"}),
        Kind::Enum(kind) => {
            let names: Vec<_> = kind.values().map(|value| value.name().to_owned()).collect();
            json!({"type": "string", "enum": names})
        }
        Kind::Message(kind) => message(kind, schemas),
    }
}

fn comment(file: &FileDescriptor, path: &[i32]) -> String {
    let mut places = file
        .file_descriptor_proto()
        .source_code_info
        .iter()
        .flat_map(|info| &info.location);
    let comment = places
        .find(|place| place.path == path)
        .map(|place| place.leading_comments());
    comment.unwrap_or_default().trim().replace('\n', "")
}
