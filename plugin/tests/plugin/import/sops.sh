#!/bin/sh
# Stands in for sops.
[ "$1" = --decrypt ] && [ -f "$2" ] && echo "SITE: hidden-1"
