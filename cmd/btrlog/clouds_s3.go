//go:build !nos3

package main

import _ "github.com/btrlog/btrlog/objstore/s3" // registers s3://
