# Tells Argo CD how healthy Lockstep's objects are. Merge it into the ConfigMap argocd-cm.
data:
  resource.customizations: |
    "lockstep.dev/*":
      health.lua: |
        local status = obj.status or {}
        local conditions = {}
        for _, condition in ipairs(status.conditions or {}) do
          conditions[condition.type] = condition
        end
        local ready, degraded = conditions.Ready, conditions.Degraded
        if ready == nil or status.observedGeneration ~= obj.metadata.generation then
          return {status = "Progressing", message = "the operator has not seen this spec yet"}
        end
        local suspended = {Paused = true, Stopped = true, Suspended = true}
        local waiting = {Pending = true, Running = true, NoCluster = true, ClusterSilent = true, ClusterUnavailable = true, NoSecret = true}
        local health = "Degraded"
        if suspended[ready.reason] then
          health = "Suspended"
        elseif ready.status == "True" then
          health = "Healthy"
        elseif waiting[ready.reason] or (degraded ~= nil and degraded.status ~= "True") then
          health = "Progressing"
        end
        return {status = health, message = ready.message}
