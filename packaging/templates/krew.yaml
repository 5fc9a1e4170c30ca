apiVersion: krew.googlecontainertools.github.com/v1alpha2
kind: Plugin
metadata:
  name: pitstop
spec:
  version: v@VERSION@
  homepage: @HOMEPAGE@
  shortDescription: Drain, reboot and upgrade nodes safely
  description: |
    @SUMMARY@.
    kubectl pitstop drain NODE predicts whether the drain will finish, then evicts the pods.
    kubectl pitstop reboot NODE checks the cluster, then drains, reboots, verifies and uncordons the node.
    kubectl pitstop demo opens the console on a simulated cluster.
  caveats: |
    For shell completion, save the output of "kubectl pitstop completions kubectl" as an executable
    file named kubectl_complete-pitstop on your PATH.
  platforms:
