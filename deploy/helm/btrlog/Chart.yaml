apiVersion: v2
name: btrlog
description: Log nodes of BtrLog, a replicated write-ahead log
type: application
home: https://github.com/btrlog/btrlog
# Both versions equal the Version in internal/base/release. "make release" checks that.
version: 0.8.0-dev
appVersion: 0.8.0-dev
kubeVersion: ">=1.25.0-0"
