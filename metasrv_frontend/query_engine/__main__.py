"""How a frontend starts an engine: python -m metasrv_frontend.query_engine MODULE_OF_THE_ENGINE."""

import importlib
import sys

from groundwork.runtime.extras import quick_imports

if __name__ == "__main__":
    with quick_imports():
        program = importlib.import_module(sys.argv[1])
    program.main()
