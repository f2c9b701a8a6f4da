package main

import _ "github.com/btrlog/btrlog/compress/zstd" // registers zstd for writing and reading the archive
