apiVersion: v2
name: anser
description: A leaderless key-value store for one or several data centres
type: application
version: 0.7.0
appVersion: 0.7.0
kubeVersion: ">=1.30.0-0"
