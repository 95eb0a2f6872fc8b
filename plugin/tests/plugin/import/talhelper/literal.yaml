machine:
  nodeAnnotations:
    literal: $NOT_A_VARIABLE
