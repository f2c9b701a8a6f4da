// Package testdata embeds the demo's sample input: the write-ahead log of a real PostgreSQL server,
// and statistics from pg_waldump. README.md explains how the sample was made. Package pgwal parses
// it.
package testdata

import _ "embed"

// PgbenchWAL is the gzip-compressed write-ahead log. It must not be modified.
//
//go:embed pgbench-wal.gz
var PgbenchWAL []byte

// Manifest is the JSON description of PgbenchWAL written by make-sample.sh. It
// must not be modified.
//
//go:embed manifest.json
var Manifest []byte
