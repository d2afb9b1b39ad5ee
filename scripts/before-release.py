#!/usr/bin/env python3
"""The release check: what is too slow for the campaign, or needs more than the gate installs. Allow eight hours on two cores.

    scripts/before-release.py                                      all parts
    scripts/before-release.py --resume                             continue after an interruption, at the same commit
    scripts/before-release.py soak --binary target/build/gramme    one part, with a program that is already built

It builds the production binary once, and gives it to every part. The results and logs are in target/before-release/.
"""

import sys

from runner import cli, release

if __name__ == "__main__":
    sys.exit(cli.main("before-release", __doc__, release.PARTS, default_minutes=12 * 60))
