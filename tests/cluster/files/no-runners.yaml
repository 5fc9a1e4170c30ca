# Rejects the pods of runners, and admits those of the watchdog.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata: {name: no-runners}
spec:
  matchConstraints:
    objectSelector:
      matchExpressions:
        - {key: app.kubernetes.io/component, operator: In, values: [runner]}
        - {key: pitstop.dev/watchdog, operator: DoesNotExist}
    resourceRules:
      - {apiGroups: [""], apiVersions: [v1], operations: [CREATE], resources: [pods]}
  validations:
    - {expression: "false", message: no runner may start}
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata: {name: no-runners}
spec:
  policyName: no-runners
  validationActions: [Deny]
