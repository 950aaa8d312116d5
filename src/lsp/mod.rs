//! `rarog lsp`: a language server on standard input and output (docs/guides/editors.md).

mod documentation;
mod documents;
mod functions;
mod protocol;
mod requests;
mod signature_help;

use crate::failure::Failure;
use documents::Documents;
use lsp_server::{Connection, ErrorCode, Message, Notification, Response};
use protocol::{DocumentChange, DocumentParams};
use serde_json::{from_value, json};
use std::error::Error;

pub fn main() -> Result<(), Failure> {
    let (connection, threads) = Connection::stdio();
    let is_shut_down = serve(&connection).map_err(|error| Failure::failed(error.to_string()))?;
    drop(connection);
    threads.join().map_err(|error| Failure::failed(format!("cannot talk to the editor: {error}")))?;
    if is_shut_down { Ok(()) } else { Err(Failure::failed("the editor has left without a shutdown request")) }
}

/// Returns whether the client has requested the shutdown.
fn serve(connection: &Connection) -> Result<bool, Box<dyn Error>> {
    let capabilities = json!({
        "textDocumentSync": {"openClose": true, "change": 1, "save": true},
        "completionProvider": {"triggerCharacters": [".", "("]},
        "hoverProvider": true,
        "signatureHelpProvider": {"triggerCharacters": ["(", ","]},
        "definitionProvider": true,
        "referencesProvider": true,
        "documentSymbolProvider": true,
        "renameProvider": true,
        "documentFormattingProvider": true,
        "codeActionProvider": {"codeActionKinds": ["quickfix"]},
    });
    let (id, _) = connection.initialize_start()?;
    let server = json!({"name": "rarog", "version": env!("CARGO_PKG_VERSION")});
    connection.initialize_finish(id, json!({"capabilities": capabilities, "serverInfo": server}))?;
    let mut documents = Documents::default();
    for message in &connection.receiver {
        match message {
            Message::Request(request) if connection.handle_shutdown(&request)? => return Ok(true),
            Message::Request(request) => {
                let response = match requests::answer(&documents, &request.method, request.params) {
                    Some(Ok(result)) => Response::new_ok(request.id, result),
                    Some(Err(message)) => Response::new_err(request.id, ErrorCode::RequestFailed as i32, message),
                    None => Response::new_err(request.id, ErrorCode::MethodNotFound as i32, request.method),
                };
                connection.sender.send(response.into())?;
            }
            Message::Notification(notification) => {
                if let Err(error) = apply(&mut documents, notification) {
                    say_line!("rarog lsp: invalid notification: {error}");
                }
            }
            Message::Response(_) => {}
        }
        for diagnostics in documents.check_changed() {
            connection.sender.send(Notification::new("textDocument/publishDiagnostics".into(), diagnostics).into())?;
        }
    }
    Ok(false)
}

fn apply(documents: &mut Documents, Notification { method, params }: Notification) -> serde_json::Result<()> {
    match &*method {
        "textDocument/didOpen" => documents.open(from_value::<DocumentParams>(params)?.text_document),
        "textDocument/didChange" => documents.change(from_value::<DocumentChange>(params)?),
        "textDocument/didSave" => documents.reload(),
        "textDocument/didClose" => documents.close(from_value::<DocumentParams>(params)?.text_document.uri),
        _ => {}
    }
    Ok(())
}
