// Package kafkacmd has the command kafka, and the gateway of 'btrlog dev'.
package kafkacmd
