# Expected: the machine's document and the output of config import have adLACPActive: "on", not true (Talos 1.13).
apiVersion: v1alpha1
kind: BondConfig
name: bond7
links: [eth5, eth6]
bondMode: 802.3ad
adLACPActive: on
