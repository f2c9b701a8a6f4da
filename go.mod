module github.com/btrlog/btrlog

go 1.25.0

require (
	github.com/go-jose/go-jose/v4 v4.1.8
	github.com/moby/sys/mountinfo v0.7.3
	golang.org/x/sync v0.22.0
	golang.org/x/sys v0.47.0
	golang.org/x/text v0.41.0
)
