# Expected: accepted; the status says that it takes effect at the next installation or upgrade, and no reboot is requested (Talos 1.13).
machine:
  install:
    image: registry.example.test/installer:v1.13.4
