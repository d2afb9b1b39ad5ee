apiVersion: v2
name: gramme
description: A replicated key-value store with one Redis address that survives the loss of a pod or a zone
type: application
version: 0.5.0
appVersion: 0.5.0
kubeVersion: ">=1.27.0-0"
keywords: [redis, dynamo, database, key-value]
