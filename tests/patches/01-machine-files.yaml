# Expected: accepted; the file is listed once in machine.files, and the patch is RebootPending until the machine has booted (Talos 1.13).
machine:
  files:
    - op: create
      path: /etc/cri/conf.d/20-customization.part
      permissions: 0o644
      content: |
        [plugins."io.containerd.cri.v1.images"]
          max_concurrent_downloads = 7
