"""The command `dohle` of an environment that has this package."""

import os
import signal
import sys

from . import BINARY


def main() -> None:
    """Replaces this process by the binary, so that signals and the end of the parent reach that."""
    # Python ignores this signal, and the commands of `dohle dev` would inherit that.
    signal.signal(signal.SIGXFSZ, signal.SIG_DFL)
    os.execv(BINARY, ["dohle", *sys.argv[1:]])


if __name__ == "__main__":
    main()
