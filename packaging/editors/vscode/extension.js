"use strict";

const { workspace } = require("vscode");
const { LanguageClient } = require("vscode-languageclient/node");

let client;

exports.activate = () => {
  const server = { command: workspace.getConfiguration("rarog").get("path"), args: ["lsp"] };
  client = new LanguageClient("rarog", "rarog", server, { documentSelector: [{ language: "vpl" }] });
  return client.start();
};

exports.deactivate = () => client?.stop();
