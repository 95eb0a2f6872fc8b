# The lab's nodes report this schematic, as if they had booted an Image Factory image.
layers:
  - image: 0.sqsh
    metadata:
      name: schematic
      version: abababababababababababababababababababababababababababababababab
      author: Image Factory (https://factory.test/)
