module github.com/btrlog/btrlog/test/region

go 1.25.0

replace github.com/btrlog/btrlog => ../..

replace github.com/btrlog/btrlog/test/torture => ../torture

require (
	github.com/btrlog/btrlog v0.0.0-20270108113113-547e23c1a00b
	github.com/btrlog/btrlog/test/torture v0.0.0-20270108113113-547e23c1a00b
)

require golang.org/x/sys v0.47.0 // indirect
