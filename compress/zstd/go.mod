module github.com/btrlog/btrlog/compress/zstd

go 1.25.0

replace github.com/btrlog/btrlog => ../..

require (
	github.com/btrlog/btrlog v0.0.0-20270109100531-6e8c2f78a4fb
	github.com/klauspost/compress v1.20.4
)
