module github.com/btrlog/btrlog/integrations/kafka

go 1.26.0

replace github.com/btrlog/btrlog => ../..

require (
	github.com/btrlog/btrlog v0.0.0-20270110074722-e4c919866b03
	github.com/klauspost/compress v1.20.4
	github.com/pierrec/lz4/v4 v4.1.33
	github.com/twmb/franz-go v1.22.3
	github.com/twmb/franz-go/pkg/kmsg v1.15.1
	golang.org/x/sync v0.24.0
)

require (
	github.com/go-jose/go-jose/v4 v4.1.8 // indirect
	github.com/moby/sys/mountinfo v0.7.3 // indirect
	golang.org/x/sys v0.49.0 // indirect
	golang.org/x/text v0.43.0 // indirect
)
