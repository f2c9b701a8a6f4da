module github.com/btrlog/btrlog/test/compat

go 1.26.0

replace github.com/btrlog/btrlog => ../..

require (
	github.com/btrlog/btrlog v0.0.0-20270110102611-5e5865fb6f4d
	golang.org/x/exp v0.0.0-20261211212107-2c960c75c82f
)

require (
	github.com/go-jose/go-jose/v4 v4.1.8 // indirect
	golang.org/x/sys v0.51.0 // indirect
	golang.org/x/text v0.43.0 // indirect
	golang.org/x/tools v0.54.0 // indirect
)
