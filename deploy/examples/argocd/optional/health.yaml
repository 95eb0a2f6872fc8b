# Makes a TalosCluster Degraded while an upgrade needs action. Replaces that entry of deploy/argocd/health.yaml:
#   kubectl apply --server-side --force-conflicts --field-manager ichor-upgrades -f health.yaml
#
# Argo CD waits for a sync wave to become healthy. Keep the TalosCluster in the last wave of its Application, and
# add no PostSync hook, so that a failed check never delays the commit that fixes the cause.
apiVersion: v1
kind: ConfigMap
metadata:
  name: argocd-cm
  namespace: argocd
data:
  resource.customizations.health.ichor.maesh.dev_TalosCluster: |
    local health = {status = "Progressing", message = "Waiting for the Ichor agent to report status"}
    local fine = {VersionsMatch = true, Upgrading = true, UpgradeWaiting = true, ObserveMode = true}
    local found = {}
    for _, c in ipairs(obj.status and obj.status.conditions or {}) do
      found[c.type] = c
    end
    local healthy, upgrade = found.Healthy, found.UpToDate
    if healthy == nil or (upgrade and (upgrade.observedGeneration or 0) < obj.metadata.generation) then
      return health
    elseif upgrade and upgrade.status == "False" and not fine[upgrade.reason] then
      return {status = "Degraded", message = upgrade.message}
    elseif upgrade and upgrade.reason == "Upgrading" then
      -- A control plane that reboots makes the cluster unhealthy for a moment.
      return {status = "Healthy", message = upgrade.message}
    elseif healthy.status ~= "True" then
      return {status = "Degraded", message = healthy.message}
    elseif upgrade and upgrade.status == "Unknown" then
      return {status = "Progressing", message = upgrade.message}
    end
    return {status = "Healthy", message = (upgrade or healthy).message}
