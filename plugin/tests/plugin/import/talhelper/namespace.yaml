# talhelper removes this comment unless skipEnvsubst is set.
apiVersion: v1
kind: Namespace
metadata:
    name: demo
