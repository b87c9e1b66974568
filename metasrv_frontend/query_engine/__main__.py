"""How a frontend starts an engine: python -m metasrv_frontend.query_engine MODULE_OF_THE_ENGINE."""

import importlib
import os
import sys

from groundwork.runtime.extras import quick_imports

if __name__ == "__main__":
    try:
        with quick_imports():
            program = importlib.import_module(sys.argv[1])
    except Exception as error:
        # That is the connection to the frontend, which reads this in place of its first answer.
        os.write(sys.stdin.fileno(), f"{type(error).__name__}: {error}".encode(errors="replace")[:1_000])
        raise
    program.main()
