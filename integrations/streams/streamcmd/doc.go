// Package streamcmd has the commands group, export and proof.
package streamcmd
