apiVersion: v2
name: hearth
description: One region of a Hearth chat mesh. Install it once for each region.
type: application
version: 0.2.0
appVersion: 0.2.0
keywords: [chat, messaging, cassandra, scylladb]
