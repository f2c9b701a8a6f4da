//go:build !noazure

package main

import _ "github.com/btrlog/btrlog/objstore/azure" // registers az://
