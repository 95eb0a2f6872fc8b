# Expected: accepted; both sysctls are "6291456" (Talos 1.13).
machine:
  sysctls:
    net.core.rmem_max: &buffer "6291456"
    net.core.wmem_max: *buffer
