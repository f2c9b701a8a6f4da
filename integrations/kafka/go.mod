module github.com/btrlog/btrlog/integrations/kafka

go 1.26.0

replace github.com/btrlog/btrlog => ../..

replace github.com/btrlog/btrlog/internal/cli => ../../internal/cli

require (
	github.com/btrlog/btrlog v0.0.0-20270110102611-5e5865fb6f4d
	github.com/btrlog/btrlog/internal/cli v0.0.0-20270110102611-5e5865fb6f4d
	github.com/klauspost/compress v1.20.4
	github.com/pierrec/lz4/v4 v4.1.33
	github.com/spf13/cobra v1.10.2
	github.com/twmb/franz-go v1.22.3
	github.com/twmb/franz-go/pkg/kmsg v1.15.1
	golang.org/x/sync v0.24.0
)

require (
	github.com/coreos/go-oidc/v3 v3.22.0 // indirect
	github.com/go-jose/go-jose/v4 v4.1.8 // indirect
	github.com/hbollon/go-edlib v1.8.0 // indirect
	github.com/inconshreveable/mousetrap v1.1.0 // indirect
	github.com/moby/sys/mountinfo v0.7.3 // indirect
	github.com/spf13/pflag v1.0.9 // indirect
	golang.org/x/oauth2 v0.36.0 // indirect
	golang.org/x/sys v0.49.0 // indirect
	golang.org/x/term v0.45.0 // indirect
	golang.org/x/text v0.43.0 // indirect
)
