-- Drives `rarog lsp` with the client of Neovim, and writes what the editor has got to seen.json.
local seen = {}
local ok, failure = pcall(function()
  vim.cmd("edit main.vpl")
  local id = vim.lsp.start_client({ cmd = { vim.env.RAROG, "lsp" }, root_dir = vim.fn.getcwd(), flags = { debounce_text_changes = 0 } })
  vim.lsp.buf_attach_client(0, id)

  local function diagnostics(count)
    assert(vim.wait(60000, function() return #vim.diagnostic.get(0) == count end, 10), vim.inspect(vim.diagnostic.get(0)))
    return vim.tbl_map(function(of) return { of.lnum + 1, of.col, of.code or of.user_data.lsp.code } end, vim.diagnostic.get(0))
  end
  -- Asks at the end of the first occurrence of a text.
  local function ask(method, text, more)
    vim.fn.cursor(1, 1)
    assert(vim.fn.search("\\V" .. text, "ce") > 0, text)
    local params = vim.lsp.util.make_position_params(0, "utf-16")
    params.position.character = params.position.character + 1
    params.range = { start = params.position, ["end"] = params.position }
    local response = vim.lsp.buf_request_sync(0, "textDocument/" .. method, vim.tbl_extend("force", params, more or {}), 60000)[id]
    return response.result or (response.error or response.err).message
  end
  local function labels(text)
    return vim.tbl_map(function(item) return item.label end, ask("completion", text))
  end

  seen.diagnostics = diagnostics(2)
  seen.fields, seen.operators, seen.parameters = labels(".where("), labels("celsus > 1) ."), labels(".window(1m, ")
  seen.type, seen.documentation = ask("hover", "max(celsius").contents.value, ask("hover", ".where").contents.value
  seen.signature = ask("signatureHelp", "max(").signatures[1].label
  seen.example = ask("hover", "max").contents.value
  seen.completion = vim.tbl_filter(function(item) return item.label == "clamp" end, ask("completion", ".where("))
  seen.definition = ask("definition", "max(celsius")[1]
  vim.lsp.util.apply_workspace_edit(ask("codeAction", "celsus", { context = { diagnostics = {} } })[1].edit, "utf-16")
  vim.api.nvim_buf_set_lines(0, 1, 2, true, {})
  diagnostics(0)
  seen.refusal = ask("rename", "max(celsius", { newName = "room" })
  vim.lsp.util.apply_workspace_edit(ask("rename", "max(celsius", { newName = "degrees" }), "utf-16")
  vim.lsp.util.apply_text_edits(ask("formatting", "import", { options = { tabSize = 4, insertSpaces = true } }), vim.fn.bufnr(), "utf-16")
  vim.cmd("wall")
end)
seen.failure = not ok and failure or nil
vim.fn.writefile({ vim.json.encode(seen) }, "seen.json")
vim.cmd("qall!")
