"""Calls the functions of a module for a test: serve.py MODULE ADDRESS, then a line `[name, arguments]` for each call."""

import asyncio
import importlib
import inspect
import json
import sys
import traceback

sys.dont_write_bytecode = True
module = importlib.import_module(sys.argv[1])
module.ADDRESS = sys.argv[2]
for line in sys.stdin:
    name, arguments = json.loads(line)
    try:
        result = getattr(module, name)(*arguments)
        answer = {"Ok": asyncio.run(result) if inspect.iscoroutine(result) else result}
    except Exception:
        answer = {"Err": traceback.format_exc()}
    print(json.dumps(answer), flush=True)
