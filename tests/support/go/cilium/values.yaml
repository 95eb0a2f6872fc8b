# The values that Talos documents for Cilium without kube-proxy.
ipam: {mode: kubernetes}
kubeProxyReplacement: true
k8sServiceHost: localhost
k8sServicePort: 7445
cgroup: {autoMount: {enabled: false}, hostRoot: /sys/fs/cgroup}

# In this mode, Cilium writes sysctls through its container's /proc, where the lab makes the host's
# settings read-only.
securityContext: {privileged: true}
sysctlfix: {enabled: false}

# The lab has one image, without Envoy, Hubble and the health responder.
image: {override: "ghcr.io/cilium/cilium:lab"}
operator: {image: {override: "ghcr.io/cilium/cilium:lab"}}
envoy: {enabled: false}
l7Proxy: false
hubble: {enabled: false}
healthChecking: false
endpointHealthChecking: {enabled: false}
cni: {iptablesRemoveAWSRules: false}
# The database's client uses a NodePort on the virtual IP. By default, only a Node's own address serves one.
nodePort: {addresses: [10.77.0.0/24]}
