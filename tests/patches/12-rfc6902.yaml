# Expected: config import prints a patch that sets machine.sysctls[vm.max_map_count] to "524288" (Talos 1.11: one document only).
- op: add
  path: /machine/sysctls
  value:
    vm.max_map_count: "524288"
