crt: "${newCA.crt}"
key: ${newCA.key}
