crt: "${previousCA.crt}"
key: "${previousCA.key}"
