"""The parts of campaign.py and before-release.py, and the code that runs them."""
