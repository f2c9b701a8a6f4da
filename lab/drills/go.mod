module github.com/btrlog/btrlog/lab/drills

go 1.25.0

replace github.com/btrlog/btrlog => ../..

require (
	github.com/anishathalye/porcupine v1.3.1
	github.com/btrlog/btrlog v0.0.0-20270110102611-5e5865fb6f4d
	golang.org/x/sys v0.47.0
)

require (
	github.com/go-jose/go-jose/v4 v4.1.8 // indirect
	github.com/moby/sys/mountinfo v0.7.3 // indirect
	golang.org/x/sync v0.22.0 // indirect
	golang.org/x/text v0.41.0 // indirect
)
