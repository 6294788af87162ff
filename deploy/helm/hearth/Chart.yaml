apiVersion: v2
name: hearth
description: One region of a Hearth chat mesh. Install it once for each region.
type: application
version: 0.4.0-dev
appVersion: 0.4.0-dev
keywords: [chat, messaging, cassandra, scylladb]
