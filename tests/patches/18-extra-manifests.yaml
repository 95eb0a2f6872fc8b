# Expected: accepted; control planes list the address once (Talos 1.13).
cluster:
  extraManifests:
    - https://manifests.example.test/approver.yaml
