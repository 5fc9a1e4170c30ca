apiVersion: krew.googlecontainertools.github.com/v1alpha2
kind: Plugin
metadata:
  name: pitstop
spec:
  version: v@VERSION@
  homepage: @HOMEPAGE@
  shortDescription: Node maintenance, one confirmed step at a time
  description: |
    @SUMMARY@.
    kubectl pitstop drain NODE evicts pods like kubectl drain, and predicts whether it will finish.
    kubectl pitstop reboot NODE runs the full procedure: checks, lock, backup, drain, reboot, verification, uncordon.
    kubectl pitstop demo opens the console on a simulated cluster.
  caveats: |
    For shell completion, save the output of "kubectl pitstop completions kubectl" as an executable named kubectl_complete-pitstop on your PATH.
  platforms:
