module github.com/btrlog/btrlog/compress/zstd

go 1.25.0

replace github.com/btrlog/btrlog => ../..

require (
	github.com/btrlog/btrlog v0.0.0-20270110102611-5e5865fb6f4d
	github.com/klauspost/compress v1.20.4
)
