apiVersion: v2
name: hearth
description: One region of a Hearth chat mesh. Install it once for each region.
type: application
version: 0.3.0
appVersion: 0.3.0
keywords: [chat, messaging, cassandra, scylladb]
