"""The program behind `deploy/bin/test.sh`."""
