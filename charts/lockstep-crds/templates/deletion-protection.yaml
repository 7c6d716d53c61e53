{{- /* By version: `helm template` knows no kinds, and Argo CD and Flux would leave the policy out. */}}
{{- if semverCompare ">=1.30.0-0" .Capabilities.KubeVersion.Version }}
# Enforces spec.deletionProtection. A finalizer could only delay a deletion; this refuses it, also without the operator.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: deletion-protection.lockstep.dev
spec:
  matchConstraints:
    resourceRules:
      - apiGroups: [lockstep.dev]
        apiVersions: [v1alpha1]
        operations: [DELETE]
        resources: [syncclusters]
  validations:
    # A namespace that is deleted takes pods and volumes with it anyway.
    - expression: >-
        !has(oldObject.spec.deletionProtection) || !oldObject.spec.deletionProtection
        || namespaceObject.status.phase == 'Terminating'
      message: set spec.deletionProtection to false first
      reason: Forbidden
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: deletion-protection.lockstep.dev
spec:
  policyName: deletion-protection.lockstep.dev
  validationActions: [Deny]
{{- end }}
