# Expected: the machine and the output of config import list vfio_pci before amdgpu, as written (Talos 1.13).
machine:
  kernel:
    modules:
      - name: vfio_pci
      - name: amdgpu
