#!/bin/sh
# Notes when it begins and ends. It runs until SIGTERM, or until the test makes a file.
trap 'echo "-$NAME" >> events' EXIT
trap exit TERM
echo "+$NAME" >> events
while [ ! -e all.done ] && [ ! -e "$NAME.done" ]; do sleep 0.1; done
