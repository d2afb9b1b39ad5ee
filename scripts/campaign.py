#!/usr/bin/env python3
"""Looks for faults that the gate has no time for, with new seeds each time. It takes two hours on two cores, builds included.

    scripts/campaign.py                            all parts
    scripts/campaign.py --resume                   continue after an interruption, at the same commit
    scripts/campaign.py --minutes 480              search for longer
    scripts/campaign.py redis walks --minutes 30   only these parts
    scripts/campaign.py seeds --first 5000         the seeds from 5000 on

Some parts have a fixed size, and the simulator's searches share the time that those leave. The results and logs are in target/campaign/.
docs/simulator.md says how to look into a failed seed. The slow parts are in scripts/before-release.py.
"""

import sys

from runner import campaign, cli

if __name__ == "__main__":
    sys.exit(cli.main("campaign", __doc__, campaign.PARTS, default_minutes=120))
