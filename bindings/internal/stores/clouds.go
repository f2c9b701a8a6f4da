//go:build clouds

package stores

import (
	_ "github.com/btrlog/btrlog/objstore/azure" // registers az://
	_ "github.com/btrlog/btrlog/objstore/gcs"   // registers gs://
	_ "github.com/btrlog/btrlog/objstore/s3"    // registers s3://
)
