//go:build !nogcs

package main

import _ "github.com/btrlog/btrlog/objstore/gcs" // registers gs://
