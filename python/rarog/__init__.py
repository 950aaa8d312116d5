"""Complex event processing: run VPL programs on data frames, files and events.

>>> program = compile("stream Big = Payment.where(amount > 100).emit(amount)")
>>> [row["amount"] for row in program.run([{"amount": 250}], event="Payment")["Big"]]
[250]
"""

from ._errors import CompileError, Diagnostic, Error, InputError, RarogWarning, RunError, SnapshotError
from ._native import VERSION as __version__
from ._program import Program, Session, compile
from ._results import Alert, DeadLetter, Explanation, Results, Stats, Table

__all__ = [
    "Alert",
    "CompileError",
    "DeadLetter",
    "Diagnostic",
    "Error",
    "Explanation",
    "InputError",
    "Program",
    "RarogWarning",
    "Results",
    "RunError",
    "Session",
    "SnapshotError",
    "Stats",
    "Table",
    "__version__",
    "compile",
]
