version: v1alpha1
machine:
  type: worker
  token: hidden
