# Expected: config import keeps this document: $kernel belongs to udev, and talosctl substitutes nothing (Talos 1.14).
apiVersion: v1alpha1
kind: UdevRulesConfig
rules:
  - SUBSYSTEM=="tty", ATTRS{idVendor}=="1234", SYMLINK+="radio-$kernel"
