# Expected: accepted, on trial; it is merged into the machine's item for eth1 where there is one (Talos 1.13).
machine:
  network:
    interfaces:
      - interface: eth1
        mtu: 8800
