#!/bin/sh
# C compiler wrapper that disables optimisation, which makes builds four times faster. Set
# CC to it for builds that are only tested.
exec cc "$@" -O0
