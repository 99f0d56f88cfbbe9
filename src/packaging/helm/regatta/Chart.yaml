apiVersion: v2
name: regatta
description: Runs one site of Regatta, a distributed key-value store for data that is written in one place and read in many
type: application
version: 1.0.0-rc.4
appVersion: 1.0.0-rc.4
kubeVersion: ">=1.25.0-0"
