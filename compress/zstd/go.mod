module github.com/btrlog/btrlog/compress/zstd

go 1.25.0

replace github.com/btrlog/btrlog => ../..

require (
	github.com/btrlog/btrlog v0.0.0-20270108172502-f690945d2553
	github.com/klauspost/compress v1.20.4
)
