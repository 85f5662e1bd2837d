#!/bin/sh
# There is no `exec`, so the server and its threads are a child of the node's command.
trap 'kill $!; wait; exit 0' TERM
redis-server --protected-mode no --save "" "$@" &
wait $!
exit 1
