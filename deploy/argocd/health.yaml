apiVersion: v1
kind: ConfigMap
metadata:
  name: argocd-cm
  namespace: argocd
data:
  resource.customizations.health.ichor.maesh.dev_TalosCluster: |
    local health = {status = "Progressing", message = "Waiting for the Ichor agent to report status"}
    for _, c in ipairs(obj.status and obj.status.conditions or {}) do
      if c.type == "Healthy" then
        health.status = c.status == "True" and "Healthy" or "Degraded"
        health.message = c.message
      end
    end
    return health
  resource.customizations.health.ichor.maesh.dev_TalosMachine: |
    local health = {status = "Progressing", message = "Waiting for the Ichor agent to report status"}
    -- During a removal, only the Removal condition determines health.
    local counts = obj.metadata.deletionTimestamp and "Removal" or "Ready"
    for _, c in ipairs(obj.status and obj.status.conditions or {}) do
      if c.type == counts then
        health.message = c.message
        -- Without this, Argo CD ignores the result for an object that is being deleted.
        health.deletionMessage = counts == "Removal" and c.message or nil
        if c.reason == "NotApproved" or c.reason == "Rejected" then
          health.status = "Suspended"
        elseif c.status == "True" then
          health.status = counts == "Ready" and "Healthy" or "Progressing"
        elseif c.reason ~= "ClusterLockHeld" then
          health.status = "Degraded"
        end
      end
    end
    return health
  resource.customizations.health.ichor.maesh.dev_TalosConfigPatch: |
    local health = {status = "Progressing", message = "Waiting for the Ichor agent to report status"}
    local means = {Applied = "Healthy", Pending = "Progressing", RebootPending = "Suspended"}
    for _, c in ipairs(obj.status and obj.status.conditions or {}) do
      if c.type == "Ready" then
        health = {status = means[c.reason] or "Degraded", message = c.message}
      end
    end
    return health
  resource.customizations.health.ichor.maesh.dev_TalosOperation: |
    local health = {status = "Progressing"}
    local means = {Complete = "Healthy", Failed = "Degraded", Canceled = "Suspended", Paused = "Suspended"}
    for _, c in ipairs(obj.status and obj.status.conditions or {}) do
      if means[c.type] and c.status == "True" then
        health = {status = means[c.type], message = c.message}
      elseif c.reason == "NotActedOn" then
        health = {status = "Suspended", message = c.message}
      end
    end
    return health
