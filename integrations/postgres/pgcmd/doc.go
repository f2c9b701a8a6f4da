// Package pgcmd implements 'btrlog pg'. The build tag nopg leaves only a command that refuses.
package pgcmd
