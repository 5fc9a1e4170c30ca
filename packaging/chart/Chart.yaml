apiVersion: v2
name: pitstop
description: Runs pitstop's node reboots and upgrades inside the cluster, on a schedule or with --detach
type: application
version: 0.12.0
appVersion: "0.12.0"
# CronJob time zones, pod failure policies and the labels batch.kubernetes.io/*
kubeVersion: ">=1.27.0-0"
keywords: [reboot, drain, upgrade, maintenance]
