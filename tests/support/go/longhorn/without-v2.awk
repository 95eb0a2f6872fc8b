# Usage: awk -f without-v2.awk FILE FILE
#
# Prints a Go file of the instance manager, with a panic as the body of each function that serves
# only the V2 engine, and without the imports that only those bodies used.

is_skipping && !/^}/ { if (NR == FNR) removed = removed $0 "\n"; next }
{ is_skipping = /^func .*(V2DataEngine|BlockDiskOps|SPDK|spdk(api|types)\.|\*api\.Replica\)).*\{$/ }
NR == FNR { if (!/^\t*\/\// && !is_import()) kept = kept $0 "\n"; next }
is_import() {
  name = $1
  gsub(/.*\/|"/, "", name)
  use = "[^[:alnum:]_.]" name "\\."
  if (removed ~ use && kept !~ use) next
}
{ print }
is_skipping { print "\tpanic(\"no V2 engine\")" }

function is_import() { return /^\t([a-z0-9]+ )?"[^ ]+"$/ }
